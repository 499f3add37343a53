package control

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// step is one round of a control loop: it decides from a view and a time, without I/O. The view is bootstrapped. A step is not told
// what became of its commands, and decides again from the next view.
type step func(v *fsm.View, at time.Time) []*logv1.Command

// loop is one control loop of a leader. A new loop needs only a name, begin and every; then Lead and Manual.Tend both run it.
type loop struct {
	name string
	// begin returns the loop's step, with new memory. every is the time between two steps.
	begin func() step
	every time.Duration
	// followsChanges has a step taken at each change of the state too.
	followsChanges bool

	// run replaces the steps in Lead, for a loop that needs I/O or the results of its commands.
	run func(context.Context) error
	// A loop without a step has one of these two: the method of Manual that decides the same, or why it cannot run in virtual time.
	method, whyNotVirtual string
}

// loops is the only list of the control loops.
func (r *leaderTerm) loops() []loop {
	return []loop{
		{name: "limits", begin: r.beginLimits, every: limitsEvery},
		{name: "activity", begin: r.beginActivity, every: activityEvery},
		{name: "reservations", begin: r.beginUpkeep, every: reserveEvery},
		{name: "refill", begin: beginRefill, every: reserveEvery, followsChanges: true},
		{name: "dependencies", begin: beginResolving, every: time.Second, followsChanges: true},
		{name: "verdicts", begin: r.beginJudging, every: judgeEvery, followsChanges: true},
		{name: "runs", begin: r.beginRuns, every: reviewRunsEvery},
		{name: "advice", begin: r.beginAdvice, every: adviseEvery},
		{name: "charge", begin: beginCharging, every: chargeEvery},
		{name: "expiry", begin: beginExpiry, every: expireEvery, run: r.afterRestore(r.expire)},
		{name: "pools", begin: r.beginPools, every: tendEvery, run: r.tendPools},

		{name: "plan", run: r.planWhenConfirmed, method: "Plan"},
		{name: "barrier", run: r.barrier, method: "Start"},
		{name: "liveness", run: r.watchNodes, method: "Watch"},

		{name: "power", run: r.power, whyNotVirtual: "it runs the site's program"},
		{name: "repairs", run: r.runRepairs, whyNotVirtual: "it runs the site's programs"},
		{name: "commit", run: r.commit, whyNotVirtual: "it writes entries for callers that wait, and Manual's owner writes the log"},
		{name: "digests", run: r.digests, whyNotVirtual: "it calls the other controllers"},
		{name: "members", run: r.members, whyNotVirtual: "it changes the Raft group"},
		{name: "history", run: r.watchRollbacks, whyNotVirtual: "it only raises alarms about the Raft log"},
		{name: "restore", run: r.followRestore, whyNotVirtual: "it waits for the agents' inventories, which Manual does not take in"},
		{name: "set aside", run: r.tendSetAside, whyNotVirtual: "it follows panics of the planner, which Manual passes on to its owner"},
	}
}

// runLoop returns when ctx ends.
func (r *leaderTerm) runLoop(ctx context.Context, l loop) error {
	if l.run != nil {
		return l.run(ctx)
	}
	if !r.awaitSettled(ctx) { // A step must not end jobs by what a stale state says of them.
		return nil
	}
	takeStep := l.begin()
	var changed <-chan struct{}
	for wake.SleepOrWake(ctx, l.every, changed) {
		if l.followsChanges {
			changed = r.cfg.Replica.Changed()
		}
		if v := r.cfg.Replica.View(); v.Bootstrapped() {
			r.proposeInTurn(ctx, l.name, takeStep(v, now(v)))
		}
	}
	return nil
}

// proposeInTurn only logs a failure, because the loop's next step tries again.
func (r *leaderTerm) proposeInTurn(ctx context.Context, loop string, commands []*logv1.Command) {
	for _, cmd := range commands {
		result, err := r.decide(ctx, cmd)
		switch refusal := result.GetRefusal(); {
		case ctx.Err() != nil:
			return
		case err != nil:
			r.log.Warn("could not commit a decision; retrying", "loop", loop, "error", err)
		case refusal != nil:
			r.log.Info("a decision was refused", "loop", loop, "reason", refusal.Reason, "sentence", refusal.Sentence)
		}
	}
}

// manualLoop is a loop whose steps Manual takes.
type manualLoop struct {
	loop
	takeStep step
	due      time.Time
}

func beginManualLoops(r *leaderTerm) (loops []manualLoop) {
	for _, l := range r.loops() {
		if l.begin != nil {
			loops = append(loops, manualLoop{loop: l, takeStep: l.begin(), due: r.began.Add(l.every)})
		}
	}
	return loops
}

// Tend takes a step of each control loop that is due, other than those of Plan, Start and Watch. It includes Charge, Expire and
// TendPools. A leader does this every second. An owner that calls it less often gets the decisions that much later.
func (m *Manual) Tend(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	if !v.Bootstrapped() || records.OpenRestore(v) != nil {
		return nil
	}
	for i := range m.loops {
		l := &m.loops[i]
		if at.Before(l.due) && !l.followsChanges {
			continue
		}
		l.due = at.Add(l.every)
		for _, cmd := range l.takeStep(v, at) {
			commands = append(commands, m.decided(cmd))
		}
	}
	return commands
}
