package node

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// workLoop reconciles whenever something may have changed.
func (a *Agent) workLoop(ctx context.Context) {
	for a.work.Wait(ctx) {
		a.reconcile(ctx)
		a.reconciled.Notify()
	}
}

// reconcile carries out actions until none is left.
func (a *Agent) reconcile(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.control.hasNewOrders = false
	for range maxPasses {
		if ctx.Err() != nil || a.handover.Superseded() {
			return
		}
		actions := Reconcile(a.orders(), a.local())
		if len(actions) == 0 {
			a.attend(ctx)
			if !a.isKeeper() {
				a.sweepIfDue()
			}
			return
		}
		for _, action := range actions {
			a.carryOut(ctx, action)
		}
	}
	a.log.Error("reconciliation did not converge; it continues at the next change")
}

// local describes the node for Reconcile. Attempts and steps that are settled and of which no order speaks are left out.
func (a *Agent) local() Local {
	spoken, named := make(map[uint32]bool, len(a.control.desired)), map[uint32]bool{}
	ordered := make(map[attemptKey]bool, len(a.control.desired))
	for _, order := range a.control.desired {
		spoken[order.GetJob().GetId()] = true
		ordered[keyOf(order.GetJob().GetId(), order.GetFence())] = true
		for _, want := range order.GetSteps() {
			named[want.GetStep().GetId()] = true
		}
	}
	l := Local{Node: a.control.number, Leased: a.lease.IsValid(), Told: a.control.holds != nil, Now: clustertime.Now()}
	now := a.boot()
	l.Keeper = a.isKeeper()
	l.Lapsed = !l.Leased && a.lease.WasGranted()
	for key, at := range a.openAttemptsAndThoseOf(spoken) {
		beforeRollback := a.isBeforeRollback(key)
		switch {
		case beforeRollback && at.record.GetReaped() && !ordered[key]:
			continue // its fence says nothing about the orders of this history
		case beforeRollback && !at.record.GetReaped() && !a.ofEarlierBoot(at): // it may be lost work
		case !spoken[key.job] && (at.record.GetReaped() || at.record.GetStartBootNs() != 0):
			continue
		}
		la := LocalAttempt{
			Job: key.job, Fence: at.record.GetFence(), Started: at.record.GetStartBootNs() != 0,
			Reaping: at.reaping, Reaped: at.record.GetReaped(), Repeat: a.mayRepeat(at.report, now-at.settled), BeforeRollback: beforeRollback,
		}
		for id, s := range at.steps {
			if s.phase.over() && s.reported && !named[id] {
				continue // a long script has thousands of them
			}
			la.Steps = append(la.Steps, LocalStep{
				ID: id, Phase: s.phase, Ending: s.end != nil, Reported: s.reported, Repeat: a.mayRepeat(s.report, now-s.settled),
				SignalsDelivered: s.signalled, LimitS: s.limitS, OwnLimitS: s.spec().GetTimeLimitS(), Suspend: s.halt.wanted, Suspended: s.halt.done,
			})
		}
		l.Attempts = append(l.Attempts, la)
	}
	return l
}

// mayRepeat reports whether a report may be sent once more: it does not wait in the journal, and long enough has passed
// that an answer which still asks for it was given after its acknowledgement.
func (a *Agent) mayRepeat(report uint64, sinceSettled time.Duration) bool {
	return sinceSettled >= repeatAfter && !a.journal.IsWaiting(report)
}

// carryOut begins one action. a.mu is held.
func (a *Agent) carryOut(ctx context.Context, action Action) {
	key := keyOf(action.Job, action.Fence)
	at := a.attempts[key]
	switch action.Kind {
	case ActionAdmit:
		a.admit(key, action.Order)
	case ActionBegin:
		at.record.StartBootNs, at.admitted, at.started = int64(a.boot()), nil, action.Order
		a.records.saveAttempt(at)
		a.touch()
	case ActionPrepare:
		a.beginPrepare(ctx, at, action)
	case ActionStart:
		s := at.steps[action.Step]
		s.phase, s.orderedAt = PhaseStarting, a.boot()
		a.touchedAt = s.orderedAt
		s.start = startOf(action)
		s.start.Env = append(s.start.Env, a.checkpoints.LocalResumeVariables(action.Order)...)
		a.noteSuspendedBefore(s, action.Order)
		s.kick.Notify()
	case ActionEnd:
		s := at.steps[action.Step]
		action.GraceS = chooseGraceS(action, a.control.settings)
		s.end = endingOf(action)
		if action.StepOrder == nil {
			at.ended = true
			a.hooks.Ending(at.describe(action.Order, a.control.settings))
		}
		a.armForce(s, s.end.grace+a.timeouts.forceAfter)
		s.cancelPrepare()
		s.kick.Notify()
		a.touch()
	case ActionSignal:
		s := at.steps[action.Step]
		s.signalled = action.Signal.GetOrdinal()
		s.signals = append(s.signals, action.Signal)
		s.kick.Notify()
	case ActionLimit:
		a.changeLimit(at.steps[action.Step], action.Order.GetTimeLimitS(), action.StepOrder.GetStep().GetSpec().GetTimeLimitS())
	case ActionSuspend, ActionResume:
		s := at.steps[action.Step]
		s.halt.wanted, s.halt.done, s.halt.untold = action.Kind == ActionSuspend, false, true
		s.kick.Notify()
	case ActionReap:
		at.reaping, at.ended = true, true
		at.reapingSince = a.boot()
		a.touchedAt = at.reapingSince
		a.hooks.Ending(at.describe(action.Order, a.control.settings))
		stop := at.stopVetting
		a.wg.Go(func() {
			if stop != nil {
				stop()
			}
			a.reap(ctx, at, action.Order)
		})
	case ActionReportReaped:
		at.settled = a.boot()
		a.wg.Go(func() { a.reportReaped(ctx, at, action.Order) })
	case ActionReportEnded:
		s := at.steps[action.Step]
		s.settled = a.boot()
		a.wg.Go(func() { a.reportEnd(ctx, s) })
	case ActionReportMissing:
		a.missing(ctx, at, action)
	}
}

// admit remembers an attempt that is new here.
func (a *Agent) admit(key attemptKey, order *nodev1.DesiredAttempt) {
	at := &attempt{
		record: &nodev1.AttemptRecord{
			JobId: key.job, Fence: order.GetFence(), BootId: a.instance.GetBootId(), Owner: order.GetJob().GetOwner(),
		},
		steps: make(map[uint32]*step), admitted: order,
	}
	a.addAttempt(key, at)
	a.traces.add(order)
	a.handover.WorkArrived()
	a.records.saveAttempt(at)
	a.touch()
}

// append puts a report into the journal and tries again while the disk is full; false if ctx ended before.
func (a *Agent) append(ctx context.Context, report *logv1.TaskReport) (uint64, bool) {
	for wait := appendRetryMin; ; wait = min(2*wait, appendRetryMax) {
		if a.handover.Superseded() {
			return 0, false // it may be a timeout that only the hang caused; the next life finds out what is true
		}
		id, err := a.journal.Append(report)
		if err == nil {
			return id, true
		}
		if errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO) { // Waiting does not cure these, and the job would wait too.
			a.log.Error("the journal cannot be written; a report is sent from memory", "job", report.GetJobId(), "err", err)
			a.health.selfCheck.CheckAfterFailure()
			return a.journal.AppendInMemory(report), true
		}
		a.log.Error("a report could not be written to the journal; it is kept and tried again, free some space on the disk",
			"job", report.GetJobId(), "dir", a.cfg.Dir, "retry_in", wait, "err", err)
		if !wake.Sleep(ctx, wait) {
			return 0, false
		}
	}
}
