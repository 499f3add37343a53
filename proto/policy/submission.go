package policy

import (
	"cmp"
	"errors"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TakesDefault reports whether a submitted job leaves it to its partition whether a policy applies.
func TakesDefault(spec *apiv1.JobSpec) bool {
	hasChosen := spec.Recovery != nil && spec.Recovery.AutoResume != nil || Observes(spec)
	return !hasChosen && spec.Kind == apiv1.JobKind_JOB_KIND_BATCH && spec.Requeue && !spec.NoKill && !jobroles.HasOnlyServices(spec)
}

// Complete gives a submitted job its whole policy, if one is going to apply. partition is its first one, and may be nil.
func Complete(spec *apiv1.JobSpec, partition *apiv1.Partition, site *apiv1.Settings) error {
	own := spec.Recovery.GetPolicy()
	if err := Check(own.GetRules(), own.GetLimits()); err != nil {
		return err
	}
	getsDefault := TakesDefault(spec) && (partition.GetAutoResume() || partition.GetObserve())
	switch {
	case getsDefault || Applies(spec):
	case own != nil:
		return errors.New("a policy counts only with auto_resume, or if it observes; set one of them")
	default:
		return nil
	}
	spec.Recovery = cmp.Or(spec.Recovery, &apiv1.RecoveryPolicy{})
	spec.Recovery.Policy = Resolve(own, site)
	spec.Recovery.Policy.Observes = Observes(spec) // auto_resume overrules it.
	if getsDefault && !partition.AutoResume {
		spec.Recovery.Policy.Observes, spec.Recovery.IsPartitionDefault = true, true
	}
	return nil
}
