package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// explainEvery is how often reasons are written at most, so that they do not compete with submissions.
	explainEvery = time.Second
	// explainMost is how many reasons one command carries.
	explainMost = 1000
	// staleFirst and staleMost bound the back-off of a job whose placement was refused. A stale fact is gone at the next change.
	staleFirst, staleMost = 20 * time.Millisecond, 5 * time.Second
	// refusedWait is the pause before a refused request for nodes, or a refused preemption, is made again.
	refusedWait = 2 * time.Second
	// failedWait is the pause after a proposal failed with an error: leadership may be going.
	failedWait = 100 * time.Millisecond
	// resumeWait is the pause before a pass resumes where the last stopped at its limits. It gives other loops and the log a turn.
	resumeWait = 10 * time.Millisecond
	// settleWait is the pause between passes that only move backfill reservations forward. All are rechecked within seconds, at little cost.
	settleWait = 100 * time.Millisecond
	// regroupRest is how many times as long as a pass took the planner rests when nodes came or went before it, and regroupRestMost bounds that. Such a pass
	// looks at all nodes: while thousands join, one for each of them would take the processor from their Syncs.
	regroupRest, regroupRestMost = 20, time.Second
)

// planning is the memory of the planning duty.
type planning struct {
	r       *leaderTerm
	mirror  mirror.Mirror
	refused map[sched.JobID]int // placements refused in a row
	// last is what the last pass decided: it holds as long as the view is not dirty. nil if there must be a pass.
	last *sched.Decisions
	// suspects are the silent nodes as the view has them, after so many changes.
	suspects   map[uint32]bool
	suspectsAt uint64
	// explained is when reasons were written last; explaining is raised when that proposal has ended.
	explained  time.Time
	explaining chan struct{}
	again      time.Time
	// told: the last pass has changed running jobs, with a notice or their nodes.
	told    bool
	resizer resizer
	// settle is when promises are looked at again though nothing changed.
	settle time.Time
	// took is how long the last pass computed.
	took time.Duration
}

func newPlanning(r *leaderTerm) *planning {
	return &planning{r: r, refused: map[sched.JobID]int{}, explained: r.began.Add(-explainEvery)}
}

// plan is the duty that places jobs and says why others wait. After a panic it sets the jobs aside that cause it, and starts anew.
func (r *leaderTerm) plan(ctx context.Context) error {
	defer r.c.standby.resume()
	wake.Supervise(wake.OnPanic(ctx, func(loop string, err error) bool {
		r.c.notePanic(loop, err)
		r.told.Store(nil)
		r.promise(nil)
		return r.setCulpritsAside(ctx)
	}), "plan", r.runPlanner)
	return nil
}

func (r *leaderTerm) runPlanner(ctx context.Context) {
	p := newPlanning(r)
	p.mirror = r.c.standby.suspend(r.cfg.Replica.View())
	p.mirror.LeavesOut = r.setAside.has
	for ctx.Err() == nil {
		changed := r.cfg.Replica.Changed()
		nodes := p.mirror.NodeCount()
		next := p.round(ctx)
		if nodes > 0 && nodes != p.mirror.NodeCount() {
			wake.Sleep(ctx, min(regroupRest*p.took, regroupRestMost))
		}
		select {
		case <-changed:
		case <-r.suspects:
		case answer := <-r.remember:
			p.sendMemory(answer)
		case <-time.After(next):
		case <-ctx.Done():
		}
	}
}

// sendMemory sends what the planner promised, and closes the channel. It sends nothing before the first pass.
func (p *planning) sendMemory(answer chan<- *sched.Memory) {
	defer close(answer)
	if view := p.mirror.View(); view != nil {
		answer <- view.Memory()
	}
}

// round takes in what changed, plans if it matters, and returns how long nothing is to be done unless something changes.
func (p *planning) round(ctx context.Context) time.Duration {
	v := p.r.cfg.Replica.View()
	if !v.Bootstrapped() {
		return time.Minute
	}
	p.followState(v)
	weigh := p.mirror.Reweigh(v, clustertime.Now())
	if p.r.isBlocked() {
		return failedWait
	}
	if wait := time.Until(p.again); wait > 0 {
		return wait
	}
	at := now(v)
	p.mirror.FollowTime(v, sched.Time(at.UnixMilli()))
	if p.needsPass(sched.Time(at.UnixMilli()), time.Now()) {
		p.resizer.beginPass(v, &p.mirror, at)
		p.last = p.pass(ctx, sched.Time(at.UnixMilli()))
		if len(p.last.Placements)+len(p.last.Releases)+len(p.last.Requests) > 0 || p.told {
			p.last = nil // Look at what they left first.
			return 0
		}
		p.settle = time.Now().Add(settleWait)
	}
	if p.mirror.IsPartial() {
		return 0
	}
	wait := p.explain(ctx, p.last, at)
	if weigh > 0 {
		wait = min(wait, weigh)
	}
	if p.mirror.HasResizable() {
		wait = min(wait, p.resizer.nextLook.Sub(at))
	}
	if !p.last.Settled {
		wait = min(wait, settleWait)
	}
	if !p.last.Complete {
		return min(wait, resumeWait)
	}
	return wait
}

// needsPass reports whether the last decisions no longer hold at the planner's time. clock is the time by which settle was set.
func (p *planning) needsPass(at sched.Time, clock time.Time) bool {
	if p.last == nil || !p.last.Complete || p.mirror.IsReading() {
		return true
	}
	view := p.mirror.View()
	isRecheckDue := !p.last.Settled && !clock.Before(p.settle)
	return view.Dirty() || view.NextWake() <= at || isRecheckDue || p.resizer.isDue(&p.mirror, time.UnixMilli(int64(at)))
}

// followState brings the planner's view up to v, and keeps new work off the nodes that are silent or unreported.
func (p *planning) followState(v *fsm.View) {
	if p.mirror.Follow(v) {
		p.last, p.suspects = nil, nil
	}
	silent, changes := p.r.nodes.UnavailableNodes()
	if p.suspects != nil && changes == p.suspectsAt {
		return
	}
	for node := range p.suspects {
		if !silent[node] {
			p.mirror.View().SetSuspect(sched.NodeID(node), false)
		}
	}
	for node := range silent {
		p.mirror.View().SetSuspect(sched.NodeID(node), true)
	}
	p.suspects, p.suspectsAt = silent, changes
}

// pass plans once and proposes what was decided.
func (p *planning) pass(ctx context.Context, at sched.Time) *sched.Decisions {
	began := time.Now()
	p.told = false
	d := p.mirror.Plan(at, p.r.c.limits)
	p.took = time.Since(began)
	p.publishPlan(d, at)
	placed := 0
	if len(d.Placements)+len(d.Releases)+len(d.Preemptions)+len(d.Requests)+len(p.resizer.jobs) > 0 {
		placed = p.carryOut(ctx, d, at)
	}
	if observer := p.r.cfg.Observer; observer != nil {
		observer.PassEnded(p.took, d.Considered, placed)
	}
	p.r.c.note(func(s *apiv1.SchedulerStatus) { countPass(s, d, p.took, placed) })
	return d
}

// carryOut proposes placements, requests for nodes and that nodes be given back, side by side, so that they share entries, and waits until what was accepted can
// be seen.
func (p *planning) carryOut(ctx context.Context, d *sched.Decisions, at sched.Time) (placed int) {
	commands, jobs := p.makeCommands(p.r.cfg.Replica.View(), d)
	results := make([]*logv1.Result, len(commands))
	errs := make([]error, len(commands))
	var wg sync.WaitGroup
	for i, cmd := range commands {
		wg.Go(func() { results[i], errs[i] = p.r.decide(ctx, cmd) })
	}
	wg.Wait()
	index := uint64(0)
	for i, job := range jobs {
		switch {
		case errs[i] != nil:
			if ctx.Err() == nil {
				p.r.log.Warn("could not commit a placement decision", "job", job, "error", errs[i])
			}
			p.again = time.Now().Add(failedWait)
			p.mirror.View().Defer(job, at+sched.Time(failedWait.Milliseconds()))
		case results[i].GetRefusal() != nil:
			wait := p.refuse(job, at)
			p.r.log.Info("a placement decision was refused", "job", job,
				"reason", results[i].Refusal.Reason, "sentence", results[i].Refusal.Sentence, "retry_in", wait)
			index = max(index, results[i].GetRevision().GetIndex())
		default:
			if commands[i].GetPlace() != nil {
				placed++
			}
			delete(p.refused, job)
			index = max(index, results[i].GetRevision().GetIndex())
		}
	}
	if index > 0 {
		if _, err := p.r.cfg.Replica.WaitIndex(ctx, index); err != nil && ctx.Err() == nil {
			p.r.log.Warn("a committed placement decision is not visible yet", "index", index, "error", err)
		}
	}
	return placed
}

// makeCommands returns the commands that carry decisions out, and the job of each. It sets told.
func (p *planning) makeCommands(v *fsm.View, d *sched.Decisions) (commands []*logv1.Command, jobs []sched.JobID) {
	for i := range d.Placements {
		w := &d.Placements[i]
		commands, jobs = append(commands, placing(v, w)), append(jobs, w.Job)
	}
	for _, id := range d.Releases {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_ReleaseNodes{ReleaseNodes: &logv1.ReleaseNodes{
			JobId: uint32(id), Attempt: d.LastAttempt(id)}}})
		jobs = append(jobs, id)
	}
	for i := range d.Requests {
		commands, jobs = append(commands, requestCommand(&d.Requests[i])), append(jobs, d.Requests[i].Job)
	}
	notices, preemptors := p.telling(v, d)
	changes, resized := p.resizer.commands(d)
	p.told = len(notices)+len(changes) > 0
	return slices.Concat(commands, notices, changes), slices.Concat(jobs, preemptors, resized)
}

// placing is the command that carries a placement out.
func placing(v *fsm.View, w *sched.Placement) *logv1.Command {
	p := &logv1.Place{
		JobId: uint32(w.Job), Attempt: w.Attempt, PlacementNumber: 1, Placement: mirror.Placement(w.Groups, w.Epochs), Partition: w.Partition,
		Spares: mirror.Placement(w.Spares, w.SpareEpochs), Reservation: w.Window, TimeLimitS: w.TimeLimitS,
	}
	for _, id := range w.Suspends {
		p.Suspends = append(p.Suspends, uint32(id))
	}
	setArrayIndex(v, w, p)
	putScriptNodeFirst(v, p.JobId, p.Placement)
	p.Placement, p.GroupOfNode = launch.PackPlacement(v, p.Placement)
	return &logv1.Command{Op: &logv1.Command_Place{Place: p}}
}

// setArrayIndex names the element that a placement is of. The state may have moved on since it was planned: Apply refuses one that has nodes already.
func setArrayIndex(v *fsm.View, w *sched.Placement, p *logv1.Place) {
	j := v.Job(p.JobId)
	if j == nil || j.Status.ArrayJobId == 0 {
		return
	}
	if index, some := state.Elements(j).At(w.Element); some {
		p.ArrayIndex = &index
	}
}

// refuse keeps a job whose placement was refused from being considered for a while, which it returns.
func (p *planning) refuse(id sched.JobID, at sched.Time) time.Duration {
	p.refused[id]++
	wait := wake.BackoffAfter(p.refused[id], staleFirst, staleMost)
	p.mirror.View().Defer(id, at+sched.Time(wait.Milliseconds()))
	return wait
}

// explanation is the command with the reasons that changed, nil if none did, and whether there are more.
func (p *planning) explanation(d *sched.Decisions) (*logv1.ExplainJobs, bool) {
	reasons, more := d.Changes(explainMost)
	if len(reasons) == 0 {
		return nil, false
	}
	cmd := &logv1.ExplainJobs{}
	for id, reason := range reasons {
		cmd.Reasons = append(cmd.Reasons, &logv1.JobReason{JobId: uint32(id), Reason: mirror.WaitReason(reason.Code), Sentence: reason.Sentence,
			Obstacle: p.mirror.Obstacle(d, reason)})
	}
	slices.SortFunc(cmd.Reasons, func(a, b *logv1.JobReason) int { return int(a.JobId) - int(b.JobId) })
	return cmd, more
}

// explain writes the reasons that changed, if it is time, and returns when the planner is to look again.
func (p *planning) explain(ctx context.Context, d *sched.Decisions, at time.Time) time.Duration {
	wait := time.Minute
	if next := p.mirror.NextWake(); next != sched.Never {
		wait = min(wait, max(0, time.UnixMilli(int64(next)).Sub(at)))
	}
	if p.explaining != nil {
		select {
		case <-p.explaining:
			p.explaining = nil
		default:
			return min(wait, explainEvery)
		}
	}
	due := time.Until(p.explained.Add(explainEvery))
	if due > 0 {
		return min(wait, due)
	}
	cmd, more := p.explanation(d)
	if cmd == nil {
		return wait
	}
	p.explained = time.Now()
	done := make(chan struct{})
	p.explaining = done
	p.r.group.Go(func() error {
		defer close(done)
		if _, err := p.r.decide(ctx, &logv1.Command{Op: &logv1.Command_ExplainJobs{ExplainJobs: cmd}}); err != nil && ctx.Err() == nil {
			p.r.log.Warn("could not commit pending reasons", "jobs", len(cmd.Reasons), "error", err)
		}
		return nil
	})
	if more {
		return min(wait, explainEvery)
	}
	return wait
}
