package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// lossEvery is how often nodes are looked over; a fiftieth of the default lease.
	lossEvery = 200 * time.Millisecond
	// lossRetry is the pause after which a refused or failed declaration is tried again.
	lossRetry = 2 * time.Second
)

// bounds are the settings of the lease protocol (docs/architecture.md).
type bounds struct {
	lease, window, lost time.Duration
	limit               int // b: the most nodes that may be overdue while nodes are declared lost
}

func boundsOf(v *fsm.View) bounds {
	s := v.Settings()
	ms := func(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
	return bounds{lease: ms(s.GetLeaseMs()), window: ms(s.GetFenceWindowMs()), lost: ms(s.GetLostAfterMs()), limit: int(v.LostLimit())}
}

// overdue is how long a node may be silent before it missed a renewal: renewals are due every third of the lease, and half a renewal is
// given for the way.
func (b bounds) overdue() time.Duration { return b.lease / 2 }

// declared names a declaration: what is said about a node, or about one job there.
type declared struct {
	what      string
	node, job uint32
}

// declaration is something that is to be written about a node.
type declaration struct {
	declared
	name string // of the node
	cmd  *logv1.Command
}

// survey is what one look over the nodes found.
type survey struct {
	bounds
	// overdue counts nodes that missed a renewal or do not echo their grants, unless their death is proven, or they were down before the others fell
	// silent.
	overdue int
	// silent are nodes that are up and were not heard of for a lease, expired those that are up and have had no grant for so long that what stops
	// itself there has done so.
	silent, expired map[uint32]bool
	// withheld: nothing is decided about silent nodes, because more are overdue than may be, or were a moment ago.
	withheld bool
	// declarations in the order in which they are to be made; when they are withheld, only of nodes that were heard of again.
	declarations []declaration
}

// look over all nodes at a time.
func (l *liveness) look(v *fsm.View, at time.Time) survey {
	s := survey{bounds: boundsOf(v), silent: map[uint32]bool{}, expired: map[uint32]bool{}}
	var silent, lost, returned, gone, down, away, leaseless []*apiv1.Node
	l.mu.Lock()
	defer l.mu.Unlock()
	// oldest is the age of the oldest peer book by which anybody may go on now; who has a lease asks nobody.
	oldest := at
	asks := func(x *life) {
		if x.echoed.Before(oldest) {
			oldest = x.echoed
		}
	}
	for n := range v.Nodes() {
		if pools.IsOff(n) {
			if len(n.Owners) == 0 {
				continue
			}
			leaseless = append(leaseless, n) // It was released when it was lost, and its machine may still run.
		}
		x := l.of(n)
		if at.Sub(x.heard) > s.lease {
			away = append(away, n)
		}
		if n.State != apiv1.NodeState_NODE_STATE_UP {
			l.forget(v, n, at)
			switch {
			case !n.LostOnSilence:
			case mayGoOn(v, n):
				s.overdue++ // It may be alive, also if it was drained before.
				leaseless = append(leaseless, n)
				asks(x)
			default:
				down = append(down, n)
			}
			if at.Sub(x.granted) >= s.lease+s.window && stopsItself(v, n) && !l.awaitsPowerFence(v, n, at) {
				gone = append(gone, n)
			}
			continue
		}
		silence := at.Sub(x.heard)
		if silence > s.bounds.overdue() || at.Sub(x.confirmed) > s.lease {
			s.overdue++
			leaseless = append(leaseless, n)
			asks(x)
		}
		switch {
		case silence >= s.lost:
			lost = append(lost, n)
			s.silent[n.Number] = true
		case silence > s.lease:
			silent = append(silent, n)
			s.silent[n.Number] = true
		case n.Suspect && x.heard.After(l.began):
			returned = append(returned, n)
		}
		if at.Sub(x.granted) >= s.lease+s.window {
			s.expired[n.Number] = true
			asks(x)
		}
	}
	for _, n := range down {
		if f, known := l.forgotten[n.Number]; !known || !oldest.After(f.since) {
			s.overdue++ // Somebody may ask it, hear that it has no lease, and go on.
		}
	}
	for _, n := range returned {
		s.declare("responding again", n, 0, suspecting(n, false))
	}
	keptRunning := l.findKeptRunning(v, &s, leaseless, at)
	if s.overdue > s.limit {
		l.crowdedAt = at
	}
	// Who went on without a lease because so many had none does so for a fence window after the last of them said so; and those who are on their
	// way back get the time of a lease.
	if s.withheld = at.Sub(l.crowdedAt) < s.lease+s.window; s.withheld {
		return s
	}
	if s.overdue >= v.PoweredNodeCount() {
		s.expired, gone = nil, nil // In a small cluster that is not too many; but whoever finds nobody with a lease goes on.
	}
	for number := range keptRunning {
		delete(s.expired, number)
		gone = slices.DeleteFunc(gone, func(n *apiv1.Node) bool { return n.Number == number })
	}
	for _, n := range silent {
		l.judge(v, &s, n)
	}
	for _, n := range lost {
		sentence := fmt.Sprintf("not responding for %v", s.lost)
		if len(n.Owners) == 0 { // An idle node has no lease keeper that could tell which it is.
			sentence = "agent or node is down: " + sentence
		}
		s.declare("lost", n, 0, losing(n, sentence))
	}
	for _, n := range gone {
		s.declare("fenced", n, 0, fencing(n))
	}
	l.findStopped(v, &s, at)
	for _, n := range away {
		for a := range v.NodeAttempts(n.Number) {
			if !v.Job(a.JobId).GetSpec().GetAutomaticRecovery() && fsm.NeverStartsOn(v, a, n.Number) {
				s.without(n, a)
			}
		}
	}
	return s
}

// without declares that nothing of an attempt runs on a node.
func (s *survey) without(n *apiv1.Node, a *apiv1.Attempt) {
	s.declare(fmt.Sprintf("fenced for job %d", a.JobId), n, a.JobId, &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{
		Node: n.Number, Epoch: n.Epoch, JobId: a.JobId, Attempt: a.Number}}})
}

// forget notes since when a node that is down is left out of the peer books. The caller holds mu.
func (l *liveness) forget(v *fsm.View, n *apiv1.Node, at time.Time) {
	if !v.Forgotten(n) {
		delete(l.forgotten, n.Number)
	} else if l.forgotten[n.Number].epoch != n.Epoch {
		l.forgotten[n.Number] = forgetting{n.Epoch, at}
	}
}

// mayGoOn tells whether something that stops itself is not accounted for on a lost node: it may have found that it can go on.
func mayGoOn(v *fsm.View, n *apiv1.Node) bool {
	for a := range v.NodeAttempts(n.Number) {
		if j := v.Job(a.JobId); j != nil && j.Spec.AutomaticRecovery {
			return true
		}
	}
	return false
}

// declare adds a declaration, unless the same was found in another way.
func (s *survey) declare(what string, n *apiv1.Node, job uint32, cmd *logv1.Command) {
	key := declared{what, n.Number, job}
	if !slices.ContainsFunc(s.declarations, func(d declaration) bool { return d.declared == key }) {
		s.declarations = append(s.declarations, declaration{key, n.Spec.Name, cmd})
	}
}

// findStopped finds what has stopped itself on nodes without a lease, and needs no other evidence: attempts that ended or left the node are accounted
// for there, and those that run end, because a part of them is gone. Jobs that go on without lost nodes wait until theirs is lost.
func (l *liveness) findStopped(v *fsm.View, s *survey, at time.Time) {
	for _, number := range slices.Sorted(maps.Keys(s.expired)) {
		n := v.Node(number)
		for a := range v.NodeAttempts(number) {
			j := v.Job(a.JobId)
			if j == nil || !j.Spec.AutomaticRecovery {
				continue
			}
			switch {
			case a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDING && !fsm.NeverStartsOn(v, a, number) && l.awaitsPowerFence(v, n, at):
				// A later look confirms the cleanup, unless the power fence has by then.
			case !live(a, number):
				s.without(n, a)
			case s.silent[number] && a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && !j.Spec.NoKill:
				s.declare(fmt.Sprintf("failed for job %d", a.JobId), n, a.JobId, breaking(a, n, l.lastSign(n),
					fmt.Sprintf("node %s did not respond for %v, and the job's tasks on it have self-fenced", n.Spec.Name, s.lease+s.window)))
			}
		}
	}
}

// live tells whether an attempt has not ended on a node that is in its present placement.
func live(a *apiv1.Attempt, node uint32) bool {
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_PREPARING && a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return false
	}
	return slices.ContainsFunc(a.Placement.GetGroups(), func(g *apiv1.NodeGroup) bool { return slices.Contains(g.Nodes, node) })
}

// breaking is the command that ends an attempt because of a node, of which the last sign of life came at some time.
func breaking(a *apiv1.Attempt, n *apiv1.Node, since time.Time, sentence string) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{JobId: a.JobId, Fence: a.Fence,
		Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: n.Number, FaultTime: stamp(since), Sentence: sentence}}}
}

// losing is the command that declares a node lost.
func losing(n *apiv1.Node, sentence string) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{Node: n.Number, Epoch: n.Epoch, Sentence: sentence}}}
}

// fencing is the command that accounts for the attempts of a lost node that stop themselves.
func fencing(n *apiv1.Node) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: n.Number, Epoch: n.Epoch - 1}}}
}

// suspecting is the command that marks a node as silent, or takes the mark away.
func suspecting(n *apiv1.Node, suspect bool) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SuspectNode{SuspectNode: &logv1.SuspectNode{Node: n.Number, Epoch: n.Epoch, Suspect: suspect}}}
}

// stopsItself tells whether an ended attempt of a lost node waits to be accounted for, and stopped itself.
func stopsItself(v *fsm.View, n *apiv1.Node) bool {
	for a := range v.NodeAttempts(n.Number) {
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDING {
			continue
		}
		if j := v.Job(a.JobId); j != nil && j.Spec.AutomaticRecovery {
			return true
		}
	}
	return false
}

// loss is the duty that watches silent nodes: it marks them, ends what is broken by them, declares them lost, and accounts for attempts
// there that stop themselves.
func (r *reign) loss(ctx context.Context) error {
	later := map[declared]time.Time{} // declarations that did not succeed
	timer := time.NewTimer(lossEvery)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-r.found:
		case <-ctx.Done():
			return nil
		}
		timer.Reset(lossEvery)
		v := r.cfg.Replica.View()
		if !v.Bootstrapped() {
			continue
		}
		at := time.Now()
		s := r.nodes.look(v, at)
		r.publish(s)
		r.alarm("health", withheld(v))
		overdue := ""
		if s.overdue > s.limit {
			overdue = fmt.Sprintf(
				"%d of %d nodes are not responding or not confirming their leases, above the limit of %d: no node is declared lost until they return or "+
					"an operator marks them down (scontrol update nodename=… state=down)", s.overdue, v.PoweredNodeCount(), s.limit)
		}
		r.alarm("overdue", overdue)
		r.declare(ctx, s.declarations, later, at)
	}
}

// declare writes declarations side by side, but not those that did not succeed a moment ago.
func (r *reign) declare(ctx context.Context, all []declaration, later map[declared]time.Time, at time.Time) {
	for key, until := range later {
		if at.After(until) {
			delete(later, key)
		}
	}
	var wg sync.WaitGroup
	failed := make([]bool, len(all))
	for i, d := range all {
		if _, wait := later[d.declared]; wait {
			continue
		}
		wg.Go(func() {
			result, err := r.decide(ctx, d.cmd)
			failed[i] = err != nil || result.GetRefusal() != nil
			switch {
			case err != nil && ctx.Err() != nil:
			case err != nil:
				r.log.Warn("could not commit a node state change", "node", d.name, "what", d.what, "error", err)
			case result.GetRefusal() != nil:
				r.log.Info("a node state change was refused", "node", d.name, "what", d.what, "sentence", result.Refusal.Sentence)
			default:
				r.log.Warn("node declared "+d.what, "node", d.name)
			}
		})
	}
	wg.Wait()
	for i, d := range all {
		if failed[i] {
			later[d.declared] = time.Now().Add(lossRetry)
		}
	}
}

// publish tells the planner, the barrier and the status what a survey found.
func (r *reign) publish(s survey) {
	r.nodes.mu.Lock()
	changed := len(s.silent) != len(r.nodes.silent)
	for number := range s.silent {
		changed = changed || !r.nodes.silent[number]
	}
	r.nodes.silent, r.nodes.crowded = s.silent, s.withheld
	r.nodes.mu.Unlock()
	if changed {
		r.nodes.changes.Add(1)
		r.suspects.raise()
		r.ready.raise() // What prepares on them does not any more.
	}
	if r.cfg.Observer != nil {
		r.cfg.Observer.LeasesSurveyed(s.overdue, len(s.silent))
	}
	r.c.note(func(status *apiv1.SchedulerStatus) { status.OverdueNodes = uint32(s.overdue) })
}
