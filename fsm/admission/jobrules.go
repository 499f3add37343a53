package admission

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The checks in this file explain what a change of the configuration means for existing jobs. Apply makes none of them.

// StartBlocker says which rule keeps a job from starting in a partition however long it waits; empty if none does. Whether the
// job fits the partition's nodes is for the planner to say.
func StartBlocker(v *state.View, job *apiv1.Job, partition string) string {
	p := v.Partition(partition)
	if p == nil {
		return fmt.Sprintf("partition %s does not exist", partition)
	}
	if p.MaxTimeS != 0 && job.Status.TimeLimitS > p.MaxTimeS {
		return fmt.Sprintf("the time limit exceeds the %s that partition %s allows", txn.FormatDuration(p.MaxTimeS), p.Name)
	}
	if p.MaxNodes != 0 && shape.Of(job.Spec.Resources).NodesMin > uint64(p.MaxNodes) {
		return fmt.Sprintf("partition %s allows %d nodes for a job", p.Name, p.MaxNodes)
	}
	for _, l := range job.Spec.Resources.GetLicenses() {
		q, known := quota.Licence(v, l.Name)
		if !known {
			return fmt.Sprintf("license %s does not exist", l.Name)
		}
		if uint64(l.Count) > q.Units {
			return fmt.Sprintf("license %s has only %d units", l.Name, q.Units)
		}
	}
	if refusal := Barred(v, job, partition); refusal != nil {
		return refusal.Sentence
	}
	least := quota.Least(job.Spec.Resources)
	for _, q := range quota.Of(v, v.Sums().SubjectIn(job, partition)) {
		if why := q.Beyond(least, 0); why != "" {
			return why
		}
		if why := q.Excess(tally.Use{}, tally.Use{}, least); why != "" {
			return why
		}
	}
	return ""
}

// AdmissionBlocker says which of the rules that are checked only at submission would refuse a job now; empty if none would.
func AdmissionBlocker(v *state.View, job *apiv1.Job, partition string) string {
	owner := records.OwnerOf(job)
	if refusal := checkAccess(v, job.Spec, owner); refusal != nil {
		return refusal.Sentence
	}
	if p := v.Partition(partition); p != nil {
		if refusal := admitted(v, p, job.Spec, owner); refusal != nil {
			return refusal.Sentence
		}
	}
	if most, whose := quota.JobTime(v, v.Sums().SubjectIn(job, partition)); most != 0 && job.Status.TimeLimitS > most {
		return fmt.Sprintf("the time limit exceeds the %s that %s allows", txn.FormatDuration(most), whose)
	}
	return ""
}

// OverLimit names a limit on total use that a running job counts against and that is exceeded; empty if there is none.
func OverLimit(v *state.View, job *apiv1.Job) string {
	quotas := quota.Of(v, v.Sums().SubjectOf(job))
	for _, l := range job.Spec.Resources.GetLicenses() {
		if q, known := quota.Licence(v, l.Name); known {
			quotas = append(quotas, q)
		}
	}
	for _, q := range quotas {
		if q.Excess(tally.Use{}, tally.Use{}, quota.InUse(v, q.Key)) != "" {
			return q.Name + " is over its limit"
		}
	}
	return ""
}
