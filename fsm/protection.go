package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/protection"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// ProtectionOf returns what a job would survive, as observed; nil if it asks for no recovery and shows no training.
func ProtectionOf(v *View, job *apiv1.Job) *apiv1.Protection {
	p := protection.Assess(v, job)
	protection.WarnOfOverwriting(p, v.Ledger(job.Id))
	protection.WarnOfNodes(p, v, job)
	return p
}

// hasGlobalSteps reports whether the reported steps can give a rate. A counter within an epoch cannot.
func (w *progressWatcher) hasGlobalSteps() bool {
	return w.attempt.FirstTrainingStep > 0 || groupSizeOf(w.job) > 0
}

// storeSign stores the watch after a sign of progress, and gives the warnings that are due. step may be 0. No attempt
// has a watch below level.ObservedProtection.
func (w *progressWatcher) storeSign(step uint64, at *timestamppb.Timestamp) {
	watch := w.judge.Watch
	slowdown := protection.MeasureRate(watch.Memory, w.job.Status, step, at.AsTime().UnixMilli())
	// The answers are derived once a minute, however many nodes report.
	var warnings []string
	if watch.LastSignTime.GetSeconds()/progressEveryS != w.attempt.Watch.LastSignTime.GetSeconds()/progressEveryS {
		warnings = protection.Announce(&w.m.s.View, w.job, watch.Memory)
	}
	w.store()
	for _, warning := range warnings {
		w.m.writeWarning(w.job, warning)
	}
	if slowdown != "" && policy.Applies(w.job.Spec) {
		w.m.warn(w.m.s.Attempt(w.job.Id, w.attempt.Number), apiv1.AttemptWarning_KIND_SLOW_STEPS, slowdown)
	}
}
