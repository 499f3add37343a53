package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/internal/jobdirs"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/workorder"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// busyNow tells the checks for idle nodes whether there is work. a.mu is held.
func (a *Agent) busyNow() {
	busy := false
	for _, at := range a.attempts.open() {
		busy = busy || at.mayRun() && !at.isSettled(a.journal)
	}
	a.health.Site.Busy(busy)
}

// runProlog runs the prolog and the checks before a job. If they take a while, it tells the controllers, which then wait for them.
func (a *Agent) runProlog(ctx context.Context, order *nodev1.DesiredAttempt) error {
	count := func(change int) { a.changeAttempt(order, func(at *attempt) { at.slowPrologs += change }) }
	slow := time.AfterFunc(progressDelay, func() { count(1) })
	err := a.health.Site.BeforeJob(ctx, order)
	if !slow.Stop() {
		count(-1)
	}
	return err
}

// changeAttempt changes the attempt of an order if the node still has it, and tells the controllers. a.mu is not held.
func (a *Agent) changeAttempt(order *nodev1.DesiredAttempt, change func(*attempt)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts.all[workorder.KeyOf(order)]; at != nil {
		change(at)
		a.announce()
	}
}

// vet begins the prolog on a node where no step begins with the job: a node that fails it is to be replaced before the script runs. The leader bounds the
// time. a.mu is held.
func (a *Agent) vet(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) {
	if at.stopVetting != nil || order.GetWant() != nodev1.WorkState_WORK_STATE_PREPARED || len(order.GetSteps()) > 0 {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	at.stopVetting = func() { cancel(); <-done }
	a.wg.Go(func() {
		defer close(done)
		defer cancel()
		err := a.runProlog(ctx, order)
		if err == nil {
			err = a.dirs.CheckAttempt(ctx, order)
		}
		if err == nil {
			a.mu.Lock()
			defer a.mu.Unlock()
			at.vetted = true
			a.announce()
		} else if ctx.Err() == nil {
			a.unprepared(ctx, order, err)
		}
	})
}

// afterJob runs what a site wants after the last step of an attempt; false if the agent ends. An attempt of which a later placement is
// here goes on.
func (a *Agent) afterJob(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt) bool {
	fence := at.record.GetFence()
	a.mu.Lock()
	order = cmp.Or(order, at.admitted)
	goesOn := slices.ContainsFunc(a.control.desired, func(o *nodev1.DesiredAttempt) bool {
		f := o.GetFence()
		return o.GetJob().GetId() == at.record.GetJobId() && f.GetIncarnation() == fence.GetIncarnation() && f.GetAttempt() == fence.GetAttempt() &&
			f.GetPlacement() > fence.GetPlacement() && o.GetWant() != nodev1.WorkState_WORK_STATE_ENDED
	})
	failed := order.GetWantsEvidence()
	for _, s := range at.steps {
		if s.final == nil {
			continue
		}
		for _, e := range s.outcome().Exits() {
			failed = failed || (e.GetCode() != 0 || e.GetSignal() != 0 || e.GetLaunchError() != "") && !e.GetEndedBySupervisor()
		}
	}
	a.mu.Unlock()
	if goesOn || order.GetJob() == nil {
		return true
	}
	over := a.health.Site.AfterJob(ctx, order, failed)
	if order.GetWantsEvidence() {
		a.health.ReadDevicesAfterFailure(ctx)
	}
	a.health.GPUs.JobEnded()
	return over && ctx.Err() == nil
}

// unprepared reports that the node can't take part in an attempt, for a reason that is not a step's.
func (a *Agent) unprepared(ctx context.Context, order *nodev1.DesiredAttempt, why error) {
	a.append(ctx, &logv1.TaskReport{JobId: order.GetJob().GetId(), Fence: order.GetFence(),
		Event: &logv1.TaskReport_PrepareFailed{PrepareFailed: &logv1.PrepareFailed{Sentence: outcome.Clip(why.Error()), StorageFault: jobdirs.FaultOf(why)}}})
	a.news.Notify()
}
