package node

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// reap makes sure that nothing of an attempt is left, and reports it. Steps that were followed to their end have left
// nothing: their supervisors, or run.Conclude, made sure. Of others only the cookie is known.
func (a *Agent) reap(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) {
	for _, cookie := range a.unknownCookies(at, order) {
		for {
			huntCtx, cancel := context.WithTimeout(ctx, leftoverTimeout)
			killed, err := run.KillLeftovers(huntCtx, cookie)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if killed > 0 {
				a.log.Warn("leftovers of an attempt were killed", "job", at.record.GetJobId(), "processes", killed)
			}
			if err == nil {
				break
			}
			a.log.Error("leftovers of an attempt cannot be killed; it is not reported as reaped, and tried again",
				"job", at.record.GetJobId(), "err", err)
			if !wake.Sleep(ctx, retryPause) {
				return
			}
		}
	}
	a.mu.Lock()
	event := a.describe(at, order)
	a.mu.Unlock()
	a.hooks.BeforeCleanup(ctx, event)
	if !a.reapCgroups(ctx, at) {
		return
	}
	if !a.scanAndCheck(ctx, at, order, event) {
		return
	}
	a.testPairs(ctx, at)
	a.fault("reaped")
	a.reportReaped(ctx, at, order)
}

// unknownCookies are those of steps that the order names and of which the node has no directory.
func (a *Agent) unknownCookies(at *attempt, order *nodev1.DesiredAttempt) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var cookies []string
	for _, want := range order.GetSteps() {
		if s := at.steps[want.GetStep().GetId()]; s != nil && s.dir != "" {
			continue
		}
		one := proto.Clone(order).(*nodev1.DesiredAttempt)
		one.Steps = []*nodev1.DesiredStep{want}
		cookies = append(cookies, a.records.Cookie(one))
	}
	return cookies
}

// reportReaped puts the report into the journal and remembers that nothing is left.
func (a *Agent) reportReaped(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) {
	if ctx.Err() != nil {
		return
	}
	a.mu.Lock()
	reaped := &logv1.AttemptReaped{GpuUsage: proto.CloneOf(at.record.GetGpuUsage())}
	a.mu.Unlock()
	id, ok := a.append(ctx, &logv1.TaskReport{
		JobId: at.record.GetJobId(), Fence: at.record.GetFence(),
		Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: reaped},
	})
	if !ok {
		return
	}
	a.fault("reaped journaled")
	a.mu.Lock()
	defer a.mu.Unlock()
	at.report, at.reaping, at.ended = id, false, true
	at.record.Reaped, at.record.ReapedTime = true, timestamppb.Now()
	at.record.Acknowledged = !a.journal.IsWaiting(id) // the controllers may have been faster
	a.attempts.reopen(at)
	a.hooks.Forgotten(a.describe(at, order))
	a.records.SaveAttempt(at.record)
	a.announce()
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
