package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/resumecheck"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

const (
	// barrierIdle is how long the barrier rests when nothing prepares.
	barrierIdle = time.Minute
	// startFirst and startMost bound the back-off of a start or an end that was refused or failed, so that a lasting refusal does not spin.
	startFirst, startMost = 50 * time.Millisecond, 5 * time.Second
	// namedNodes is how many nodes a sentence names.
	namedNodes = 3
	// maxBlamedLate is about a rack. More nodes that are late together have waited for something that they share.
	maxBlamedLate = 32
)

// workKey names what the barrier watches: an attempt that prepares, a step of a running one that does, or an attempt that was told that it will be
// ended.
type workKey struct {
	job, attempt, step uint32
	isStep, isNotice   bool
}

// waiting is something that prepares, or waits for its end, as watched by this leader.
type waiting struct {
	fence *apiv1.Fence
	// attempt is as of the last look.
	attempt *apiv1.Attempt
	since   time.Time
	// nodes are the node numbers in rank order, which the fence fixes; nil before the first look.
	nodes    []uint32
	isPlaced map[uint32]bool
	// first is the index of the first node that was not prepared at the last look; those before it stay prepared, mostly.
	first int
	// steps are those that each node must have prepared, besides knowing the attempt; nil before the first look, and for a step.
	steps map[uint32][]uint32
	// newest is the path of the checkpoint that the first node must have looked at again; empty if there is nothing to resume from.
	newest string
	// awaitedCleanupAt is the last time at which an earlier attempt's cleanup was unconfirmed.
	awaitedCleanupAt time.Time
	// scans is set if the first node's last scan for checkpoints is waited for: the job declares directories, and no earlier attempt is left.
	scans    bool
	tries    int
	notUntil time.Time
	busy     bool
	// complete: it was seen that all nodes are prepared.
	complete bool
	// failedAt is when it was seen first that a node could not prepare; replacing counts the replacements proposed.
	failedAt  time.Time
	replacing int
	// agentWasAway is set if a node of the step had a lease keeper in place of its agent at the last look.
	agentWasAway bool
	fetch        imageFetch
	prolog       prologWait
	files        fileOpening
	// isTooLarge is set if its start does not fit into a log entry.
	isTooLarge bool
	// panics counts the looks at it that have panicked.
	panics int
}

// launchBarrier is the memory of the barrier.
type launchBarrier struct {
	r     *leaderTerm
	clock func() time.Time
	at    *apiv1.Revision
	mu    sync.Mutex
	// works is guarded by mu, and so are its values.
	works map[workKey]*waiting
	ended wake.Signal
	// agentsAway are the nodes on which a lease keeper stands in for the agent, as of at.
	agentsAway map[uint32]bool
	// spares knows which nodes are free; it follows the state only when nodes are to be replaced. taken are those chosen at this revision.
	spares mirror.Mirror
	taken  map[sched.NodeID]bool
}

func newLaunchBarrier(r *leaderTerm, clock func() time.Time) *launchBarrier {
	return &launchBarrier{r: r, clock: clock, works: map[workKey]*waiting{}, ended: wake.NewSignal(), spares: mirror.Mirror{NodesOnly: true}, taken: map[sched.NodeID]bool{},
		agentsAway: map[uint32]bool{}}
}

// barrier is the duty that starts what is prepared on all its nodes, and ends what does not get ready in time or fails on one of them.
func (r *leaderTerm) barrier(ctx context.Context) error {
	g := newLaunchBarrier(r, time.Now)
	for ctx.Err() == nil {
		changed := r.cfg.Replica.Changed()
		next := g.checkAll(ctx)
		r.endFailed(ctx)
		select {
		case <-changed:
		case <-r.ready:
		case <-g.ended:
		case <-time.After(next):
		case <-ctx.Done():
		}
	}
	return nil
}

// checkAll looks at everything that prepares, and returns when to look again if nothing happens.
func (g *launchBarrier) checkAll(ctx context.Context) time.Duration {
	v := g.r.cfg.Replica.View()
	if !v.Bootstrapped() {
		return barrierIdle
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.followState(v)
	at := g.clock()
	next := barrierIdle
	for key, w := range g.works {
		if w.busy {
			continue
		}
		if wait := w.notUntil.Sub(at); wait > 0 {
			next = min(next, wait)
			continue
		}
		var cmd *logv1.Command
		var wait time.Duration
		if g.r.c.catch("barrier", func() {
			g.followImageFetch(ctx, v, key, w, at)
			cmd, wait = g.nextCommand(v, key, w, at)
		}, "job", key.job) {
			cmd, wait = g.recoverWork(key, w, at)
		}
		if cmd != nil {
			g.propose(ctx, key, w, cmd)
		} else {
			next = min(next, wait)
		}
	}
	return next
}

// recoverWork follows on a panic in nextCommand, and answers in its place. The work is tried once more with new memory. Then a step
// fails, and an attempt is given up and its job set aside, so that its nodes become free.
func (g *launchBarrier) recoverWork(key workKey, w *waiting, at time.Time) (*logv1.Command, time.Duration) {
	const message = "the scheduler failed on its launch, which is a bug in Muster"
	g.spares = mirror.Mirror{NodesOnly: true}
	*w = waiting{fence: w.fence, since: w.since, tries: w.tries, panics: w.panics + 1}
	switch {
	case w.panics == 1 || key.isNotice:
		w.backOff(at)
		return nil, w.notUntil.Sub(at)
	case !key.isStep:
		g.r.setAside.add(key.job)
	}
	return giveUpCommand(key, w, message), 0
}

// giveUpCommand ends a step or an attempt that cannot start, through no fault of a node.
func giveUpCommand(key workKey, w *waiting, message string) *logv1.Command {
	if !key.isStep {
		return failLaunchCommand(key, w, message, 0)
	}
	return &logv1.Command{Op: &logv1.Command_EndStep{EndStep: &logv1.EndStep{
		JobId: key.job, StepId: key.step, Fence: w.fence, State: apiv1.StepState_STEP_STATE_FAILED, Sentence: message}}}
}

// nextCommand returns the command that starts something, replaces nodes of it or gives it up, or nil and when to look again.
func (g *launchBarrier) nextCommand(v *fsm.View, key workKey, w *waiting, at time.Time) (*logv1.Command, time.Duration) {
	if key.isNotice {
		return noticed(v, v.Attempt(key.job, key.attempt), at)
	}
	timeout := time.Duration(v.Settings().GetPrepareTimeoutMs()) * time.Millisecond
	if w.nodes == nil {
		w.nodes = g.nodesOf(v, key)
		w.isPlaced = records.SetOf(w.nodes)
	}
	nodes := w.nodes
	w.attempt = v.Attempt(key.job, key.attempt)
	if w.steps == nil && !key.isStep {
		w.steps = stepsByNode(v, key)
	}
	w.newest = newestCheckpoint(v, key) // The last checkpoints of the attempt before may come while this one prepares.
	w.scans = !key.isStep && len(v.Job(key.job).GetSpec().GetCheckpoint().GetDirectories()) > 0
	if !key.isStep && awaitsEarlierCleanup(v, key) {
		w.newest, w.scans, w.awaitedCleanupAt = "", false, at // The first node looks when nobody can write any more.
	}
	if !key.isStep && slices.ContainsFunc(w.attempt.GetUnprepared(), func(u *apiv1.UnpreparedNode) bool { return w.isPlaced[u.Node] }) {
		return g.replaceFailedNodes(v, key, w, nodes, at, timeout)
	}
	missing := g.countUnprepared(key, w, nodes)
	if missing > 0 && key.isStep && g.waitsForAgent(w, at) {
		return nil, barrierIdle // The agent's return is a change, and wakes the barrier.
	}
	if missing > 0 {
		g.followProlog(v, key, w, at, timeout)
		g.followFileOpening(key, w, at, timeout)
		if !key.isStep && g.reported(nodes[0], w.attempt).GetFetchesLocalCheckpoint() { // The first node bounds that wait.
			w.since = at
		}
		if cmd := g.replaceSilentNodes(v, key, w, nodes); cmd != nil {
			return cmd, 0
		}
	}
	if missing == 0 && !w.complete && !key.isStep {
		w.complete = true
		g.r.log.Info("prepared on all nodes", "job", key.job, "attempt", key.attempt, "took", at.Sub(w.since), "waits_for_the_one_before", awaitsEarlierCleanup(v, key))
	}
	switch {
	case missing == 0 && !key.isStep && awaitsEarlierCleanup(v, key):
		return nil, barrierIdle // The end of the attempt before is a change, and wakes the barrier.
	case missing == 0 && key.isStep && attempts.AwaitsFormerHolder(v.Attempt(key.job, key.attempt), v.Step(key.job, key.attempt, key.step)):
		return nil, barrierIdle // So is that node's cleanup.
	case missing == 0 && w.isTooLarge:
		const message = "the addresses and ports of its %d nodes exceed the limit of 256 KiB for one start; " +
			"use fewer nodes, or give the nodes shorter task addresses"
		return giveUpCommand(key, w, fmt.Sprintf(message, len(nodes))), 0
	case missing == 0:
		return g.startCommand(v, key, w, nodes), 0
	case at.Sub(w.timeoutStart()) >= timeout:
		return g.timeoutCommand(v, key, w, nodes, timeout), 0
	default:
		return nil, w.timeoutStart().Add(timeout).Sub(at)
	}
}

// timeoutStart is when the launch timeout starts. Nodes can check checkpoints only once the previous attempt is cleaned up.
func (w *waiting) timeoutStart() time.Time {
	looks := w.newest != "" || w.scans
	if looks && w.awaitedCleanupAt.After(w.since) {
		return w.awaitedCleanupAt
	}
	return w.since
}

// awaitsEarlierCleanup reports whether some node has yet to confirm the cleanup of an earlier attempt. This one cannot start until then.
func awaitsEarlierCleanup(v *fsm.View, key workKey) bool {
	for a := range v.Unconcluded(key.job) {
		return a.Number < key.attempt
	}
	return false
}

// backOff delays the next proposal about this work after one was made.
func (w *waiting) backOff(at time.Time) {
	w.tries++
	w.notUntil = at.Add(wake.BackoffAfter(w.tries, startFirst, startMost))
}

// followState keeps works equal to what prepares in the state.
func (g *launchBarrier) followState(v *fsm.View) {
	changes, ok := v.ChangedSince(g.at)
	if !ok {
		clear(g.agentsAway)
		for n := range v.Nodes() {
			g.followAgent(v, n.Number)
		}
		seen := map[workKey]bool{}
		for a := range v.LiveAttempts() {
			g.trackAttempt(v, a.JobId, a.Number, seen)
			for s := range v.AttemptSteps(a.JobId, a.Number) {
				g.trackStep(v, s.JobId, s.Attempt, s.Id, seen)
			}
		}
		maps.DeleteFunc(g.works, func(key workKey, _ *waiting) bool { return !seen[key] })
	} else {
		for c := range changes {
			switch c.Kind {
			case state.ChangeAttempt:
				g.trackAttempt(v, c.Job, c.Attempt, nil)
				for s := range v.AttemptSteps(c.Job, c.Attempt) {
					g.trackStep(v, s.JobId, s.Attempt, s.Id, nil)
				}
			case state.ChangeStep:
				g.trackStep(v, c.Job, c.Attempt, c.Step, nil)
			case state.ChangeJob:
				if c.Removed {
					maps.DeleteFunc(g.works, func(key workKey, _ *waiting) bool { return key.job == c.Job })
				}
			case state.ChangeNode:
				g.followAgent(v, c.Node)
			case state.ChangeCluster, state.ChangeLedger:
			}
		}
	}
	if records.CompareRevisions(g.at, v.Revision()) != 0 {
		clear(g.taken)
	}
	g.at = v.Revision()
}

func (g *launchBarrier) trackAttempt(v *fsm.View, job, number uint32, seen map[workKey]bool) {
	a := v.Attempt(job, number)
	prepares := a != nil && a.State == apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	g.track(workKey{job: job, attempt: number}, prepares, a.GetFence(), seen)
	g.track(workKey{job: job, attempt: number, isNotice: true}, records.NoticeOf(a) != nil && (prepares || a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING),
		a.GetFence(), seen)
}

func (g *launchBarrier) trackStep(v *fsm.View, job, attempt, id uint32, seen map[workKey]bool) {
	s, a := v.Step(job, attempt, id), v.Attempt(job, attempt)
	prepares := s != nil && s.State == apiv1.StepState_STEP_STATE_PREPARING && !s.Ending &&
		a.GetState() == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	g.track(workKey{job: job, attempt: attempt, step: id, isStep: true}, prepares, a.GetFence(), seen)
}

// track begins or ends watching something; a new fence begins anew.
func (g *launchBarrier) track(key workKey, prepares bool, fence *apiv1.Fence, seen map[workKey]bool) {
	if !prepares {
		delete(g.works, key)
		return
	}
	if seen != nil {
		seen[key] = true
	}
	if w := g.works[key]; w == nil || w.fence.Placement != fence.Placement || w.fence.Incarnation != fence.Incarnation {
		g.works[key] = &waiting{fence: fence, since: g.clock()}
	}
}

// nodesOf returns the node numbers in rank order.
func (g *launchBarrier) nodesOf(v *fsm.View, key workKey) []uint32 {
	placement := v.Attempt(key.job, key.attempt).GetPlacement()
	if key.isStep {
		placement = v.Step(key.job, key.attempt, key.step).GetPlacement()
	}
	var nodes []uint32
	for _, group := range placement.GetGroups() {
		nodes = append(nodes, group.Nodes...)
	}
	return nodes
}

// stepsByNode returns the steps of an attempt that each node must prepare. That a node knows the attempt is not enough: an agent that was
// killed while it prepared has forgotten the step when it comes back.
func stepsByNode(v *fsm.View, key workKey) map[uint32][]uint32 {
	steps := map[uint32][]uint32{}
	for s := range v.AttemptSteps(key.job, key.attempt) {
		for _, group := range s.Placement.GetGroups() {
			for _, n := range group.Nodes {
				steps[n] = append(steps[n], s.Id)
			}
		}
	}
	return steps
}

// countUnprepared returns how many nodes are not known to be prepared: 0 if all are, else at least 1.
func (g *launchBarrier) countUnprepared(key workKey, w *waiting, nodes []uint32) int {
	for round := range 2 { // From the first that was missing; then all again, because an agent may have lost what it had.
		from := w.first
		if round == 1 {
			from = 0
		}
		for i := from; i < len(nodes); i++ {
			if g.readinessOf(key, w, nodes[i]) == nil || i == 0 && !g.hasCheckedResume(key, w, nodes[0]) {
				w.first = i
				return len(nodes) - i
			}
		}
	}
	return 0
}

// newestCheckpoint is the path of the checkpoint from which an attempt would resume, as far as is known without looking at files; empty if there is none.
func newestCheckpoint(v *fsm.View, key workKey) string {
	if key.isStep {
		return ""
	}
	candidates := checkpoint.Candidates(v.Ledger(key.job), v.Job(key.job).GetSpec().GetCheckpoint())
	if len(candidates) == 0 {
		return ""
	}
	return candidates[0].Path
}

// hasCheckedResume tells whether the first node has looked at the newest checkpoint again. With an empty ledger it tells whether that node's
// last scan is done: a cut-off node may have saved the job's first checkpoint before it self-fenced.
func (g *launchBarrier) hasCheckedResume(key workKey, w *waiting, first uint32) bool {
	if w.newest == "" && !w.scans {
		return true
	}
	r := g.reported(first, w.attempt).GetResume()
	if w.newest == "" {
		return !resumecheck.IsPending(r)
	}
	return r != nil && (r.Path == w.newest || slices.Contains(r.Torn, w.newest))
}

// reported returns what a node says of an attempt. A node that has joined the attempt later reports under its own token.
func (g *launchBarrier) reported(node uint32, a *apiv1.Attempt) *nodev1.ActualAttempt {
	return g.r.nodes.Reported(node, a.GetJobId(), attempts.FenceOn(a, node))
}

// readinessOf returns what a node found out, nil if it is not prepared.
func (g *launchBarrier) readinessOf(key workKey, w *waiting, node uint32) *apiv1.PreparedNode {
	a := g.reported(node, w.attempt)
	if a == nil {
		return nil
	}
	out := &apiv1.PreparedNode{Node: node, Address: a.Address}
	if !key.isStep && a.State != nodev1.WorkState_WORK_STATE_PREPARED {
		return nil
	}
	found := !key.isStep
	for _, id := range w.steps[node] {
		if !slices.ContainsFunc(a.Steps, func(s *nodev1.ActualStep) bool { return s.StepId == id }) {
			return nil
		}
	}
	for _, s := range a.Steps {
		if key.isStep && s.StepId != key.step {
			continue
		}
		if s.State != nodev1.WorkState_WORK_STATE_PREPARED {
			return nil
		}
		found = true
		out.Port, out.PmiPort, out.AlivePort = max(out.Port, s.Port), max(out.PmiPort, s.PmiPort), max(out.AlivePort, s.AlivePort)
		out.PmiWidth = max(out.PmiWidth, s.PmiWidth)
	}
	if !found {
		return nil
	}
	return out
}

// startCommand is the command that starts something on all its nodes.
func (g *launchBarrier) startCommand(v *fsm.View, key workKey, w *waiting, nodes []uint32) *logv1.Command {
	var prepared []*apiv1.PreparedNode
	for _, n := range nodes {
		p := g.readinessOf(key, w, n)
		if p == nil { // The node's report changed after countUnprepared read it.
			p = &apiv1.PreparedNode{Node: n}
		}
		prepared = append(prepared, p)
	}
	w.agreeOnPMIWidth(key, prepared)
	prepared, packed := launch.PackPrepared(v, prepared)
	if key.isStep {
		return &logv1.Command{Op: &logv1.Command_StartStep{StartStep: &logv1.StartStep{
			JobId: key.job, StepId: key.step, Fence: w.fence, Prepared: prepared, Packed: packed}}}
	}
	start := &logv1.StartAttempt{JobId: key.job, Fence: w.fence, Prepared: prepared, Packed: packed}
	first := g.reported(nodes[0], w.attempt)
	start.Storage, start.LocalResume = first.GetStorage(), first.GetLocalResume()
	if w.newest != "" {
		start.Resume = first.GetResume()
	}
	return &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: start}}
}

// timeoutCommand is the command for something that did not get ready in time: other nodes take the place of the late ones, or it ends.
func (g *launchBarrier) timeoutCommand(v *fsm.View, key workKey, w *waiting, nodes []uint32, timeout time.Duration) *logv1.Command {
	var late []uint32
	for i, n := range nodes {
		if g.readinessOf(key, w, n) == nil || i == 0 && !g.hasCheckedResume(key, w, n) {
			late = append(late, n)
		}
	}
	sentence := g.describeLateNodes(v, key, w, late, timeout)
	if key.isStep {
		return &logv1.Command{Op: &logv1.Command_EndStep{EndStep: &logv1.EndStep{
			JobId: key.job, StepId: key.step, Fence: w.fence, State: apiv1.StepState_STEP_STATE_FAILED, Sentence: sentence,
			NotPrepared: true}}}
	}
	blamed := g.blameworthy(v, late)
	if cmd := g.replace(v, key, w, len(nodes), late, &logv1.Place{Unprepared: blamed, Sentence: sentence}); cmd != nil {
		return cmd
	}
	switch {
	case len(late) > maxBlamedLate:
		return failLaunchCommand(key, w, sentence+"; so many point to something that they share, such as slow storage", 0)
	case len(blamed) == 0:
		return failLaunchCommand(key, w, sentence+": the agent is not responding", 0)
	}
	return failLaunchCommand(key, w, sentence, blamed[0])
}

// propose proposes side by side with others; when it did not succeed, it is tried again later. The caller holds mu.
func (g *launchBarrier) propose(ctx context.Context, key workKey, w *waiting, cmd *logv1.Command) {
	w.busy = true
	g.r.group.Go(func() error {
		result, err := g.r.decide(ctx, cmd)
		g.mu.Lock()
		w.busy = false
		isStart := cmd.GetStartAttempt() != nil || cmd.GetStartStep() != nil
		w.isTooLarge = w.isTooLarge || isStart && errors.Is(err, replica.ErrTooLarge)
		w.backOff(g.clock()) // After a success the next view no longer has it; until then it is not proposed again.
		g.mu.Unlock()
		switch {
		case ctx.Err() != nil:
		case err != nil:
			g.r.log.Warn("could not commit a job start, node replacement or job end", "job", key.job, "attempt", key.attempt, "error", err)
		case result.GetRefusal() != nil:
			g.r.log.Info("a job start, node replacement or job end was refused", "job", key.job, "attempt", key.attempt, "sentence", result.Refusal.Sentence)
		}
		g.ended.Notify()
		return nil
	})
}
