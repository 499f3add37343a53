package node

import (
	"context"
	"slices"
	"sync"
	"syscall"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file shortens the time from a crash to the job's restart.

// crashEndsStep reports whether the sruns of a job default to --kill-on-bad-exit. Without it, ranks that
// wait for the crashed one delay the restart until they count as hung.
func crashEndsStep(spec *apiv1.JobSpec, settings *apiv1.Settings) bool {
	if !policy.Acts(spec, policy.FailedStep) {
		return false
	}
	hasGroups := spec.GetRecovery().GetGroupSize() > 0
	// At the job's own signal or exit code, ranks may exit with an error while another saves, outside any grace period.
	mayExitOnPurpose := spec.GetWarnSignal() != nil || len(spec.GetRecovery().GetExitRules()) > 0
	// The tasks that are ended would hide the exit code behind their signal's.
	needsExitCode := len(settings.GetRequeueExit())+len(settings.GetRequeueExitHold()) > 0
	return !hasGroups && !mayExitOnPurpose && !needsExitCode
}

// chooseGraceS returns the seconds between SIGTERM and SIGKILL for an ActionEnd. A rank that is stuck in a collective
// never runs its Python handler of SIGTERM, so the survivors of a crash would use all of the usual grace.
func chooseGraceS(action Action, settings *apiv1.Settings) uint32 {
	order, step := action.Order, action.StepOrder.GetStep()
	spec := order.GetJob().GetSpec()
	hasCrashed := step != nil && endsByFailure(step)
	// Before policies were stored, --step-failures=ignore did not restore the usual grace.
	predatesPolicies := policy.Applies(spec) && spec.GetRecovery().GetPolicy() == nil
	isHurried := policy.Acts(spec, policy.FailedStep) || predatesPolicies
	if !hasCrashed || !isHurried || spec.GetKillGraceS() != 0 {
		return action.GraceS
	}
	if mayBeSaving(order, step) {
		return action.GraceS
	}
	return min(action.GraceS, settings.GetRecoveryGraceS())
}

// mayBeSaving reports whether a step may have had a notice or a signal, so that a task's bad exit need not be a crash.
func mayBeSaving(order *nodev1.DesiredAttempt, step *apiv1.Step) bool {
	job, now := order.GetJob(), clustertime.Now()
	given, _ := notice.InForce(order, now)
	isCatchable := func(s *apiv1.SignalOrder) bool { return s.GetSignal() != uint32(syscall.SIGKILL) }
	if given != nil || slices.ContainsFunc(order.GetSignals(), isCatchable) || step.GetSpec().GetWarnSignal() != nil {
		return true
	}
	own := job.GetSpec().GetWarnSignal()
	leftS := float64(order.GetTimeLimitS()) - now.Sub(job.GetStatus().GetStartTime().AsTime()).Seconds()
	return own != nil && leftS <= float64(own.GetLeadS())
}

// scanAndCheck runs the AfterCleanup hooks, which scan for checkpoints, and the site's programs. After a failure the
// restart waits for both, so they run at the same time. It returns false if the agent ends.
func (a *Agent) scanAndCheck(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt, event hook.Attempt) bool {
	var scan sync.WaitGroup
	scan.Go(func() { a.hooks.AfterCleanup(ctx, event) })
	mayUnmountStorage := event.Settings.GetEpilog() != ""
	if mayUnmountStorage || !order.GetWantsEvidence() {
		scan.Wait()
	}
	isChecked := ctx.Err() == nil && a.afterJob(ctx, at, order)
	scan.Wait()
	return isChecked && ctx.Err() == nil
}
