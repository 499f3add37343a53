package resumes

import (
	"fmt"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// describeUndecided returns the reason to hold an attempt that would pass over saves which may be its own; "" if there are none.
func describeUndecided(v *state.View, job *apiv1.Job, a *apiv1.Attempt) string {
	undecided := checkpoint.Undecided(v.Ledger(job.Id), a.Resume, findFirstStart(v, job.Id))
	if undecided == nil || a.LocalResume != nil || !policy.Watches(job.Spec, policy.LostSaves) {
		return ""
	}
	return fmt.Sprintf("held: Muster cannot tell its checkpoints from those of job %[2]d, which ran at the same time "+
		"(see: muster checkpoint list %[1]d); name the directory that has only its own: muster restart %[1]d --checkpoint-dir=DIR; "+
		"or, to start it without those checkpoints, run: muster release %[1]d", job.Id, undecided.RivalJobId)
}

// findFirstStart returns the zero time if no attempt of the job has run.
func findFirstStart(v *state.View, job uint32) time.Time {
	for a := range v.Attempts(job) {
		if a.StartTime != nil {
			return a.StartTime.AsTime()
		}
	}
	return time.Time{}
}
