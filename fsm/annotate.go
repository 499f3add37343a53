package fsm

import (
	"cmp"
	"math"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// annotate changes what a job's record says after its end. Before that the submit hook judges a comment, and steps set the exit code.
func (m *Machine) annotate(job *apiv1.Job, a *apiv1.JobAnnotation) *apiv1.ErrorDetail {
	if !state.Ended(job.Status.State) {
		return txn.Refuse("SPEC_INVALID", txn.JobSubject(job.Id), "job %d has not ended; change it with scontrol update", job.Id)
	}
	if a.GetDerivedExitCode() > math.MaxUint8 {
		return txn.Refuse("SPEC_INVALID", "derived_exit_code", "an exit code is at most %d", math.MaxUint8)
	}
	if refusal := cmp.Or(bounds.CheckText("comment", a.GetComment(), bounds.MaxNameBytes), bounds.CheckText("extra", a.GetExtra(), bounds.MaxNameBytes)); refusal != nil {
		return refusal
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, status *apiv1.JobStatus) {
		spec.Comment, spec.Extra = *cmp.Or(a.Comment, &spec.Comment), *cmp.Or(a.Extra, &spec.Extra)
		if a.DerivedExitCode != nil {
			status.DerivedExitCode, status.DerivedExitSignal = *a.DerivedExitCode, 0
		}
	})
	return nil
}
