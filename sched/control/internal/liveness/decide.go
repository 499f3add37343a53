package liveness

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/nodes"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// retryPause is the time after which a decision that was refused or not committed is made again.
const retryPause = 2 * time.Second

// Decision is a command that a survey has chosen.
type Decision struct {
	Command *logv1.Command
	// Node is the name of the node that it is about, and What says for the log what the node is declared. Both may be empty.
	Node, What string
	key        decisionKey
}

type decisionKey struct {
	what string
	node uint32
}

// Postpone keeps the next surveys from repeating a decision at once.
func (t *Tracker) Postpone(d Decision, at time.Time) { t.postponed[d.key] = at.Add(retryPause) }

// decide adds a decision, unless it is postponed or this survey has made it already.
func (p *pass) decide(n *apiv1.Node, what string, command *logv1.Command) {
	key := decisionKey{what, n.GetNumber()}
	if _, isPostponed := p.tracker.postponed[key]; isPostponed || p.decided[key] {
		return
	}
	p.decided[key] = true
	p.Decisions = append(p.Decisions, Decision{Command: command, Node: n.GetSpec().GetName(), What: what, key: key})
}

func (p *pass) clearSuspects() {
	for _, n := range p.returned {
		p.decide(n, "responding again", suspectNodeCommand(n, false))
	}
}

// recordOutage tells the state machine, twice a lease, that more nodes are overdue than the limit allows. After a cold
// start it does not wait until they are overdue, because the next leader would not know that they were never heard.
func (p *pass) recordOutage() {
	isRecorded := p.at.Sub(clustertime.ToLocal(p.view.Outage().GetEndTime().AsTime())) < p.timing.UsualLease()/2
	isOverLimit := max(p.Overdue, p.missingSinceColdStart) > p.Limit
	if isOverLimit && !isRecorded {
		p.decide(nil, "", &logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{Outage: true}}})
	}
}

// chooseCommands draws the consequences of a node's state.
func (p *pass) chooseCommands(n *absentNode) {
	isSilent := n.silence > p.timing.Lease
	switch {
	case !isUp(n.Node) || !isSilent || n.state == Extended:
	case n.silence >= p.timing.LostAfter:
		p.loseAfterLongSilence(n) // That ends its attempts, and the next survey goes on from there.
		return
	case !n.Suspect:
		p.decide(n.Node, "silent", suspectNodeCommand(n.Node, true)) // The other nodes of its jobs then probe it.
	default:
		p.endUnreachableAttempts(n)
	}
	if n.state == SelfFenced {
		p.concludeSelfFencedWork(n)
	}
	if isSilent {
		p.confirmUnstartedAttempts(n)
	}
}

func (p *pass) loseAfterLongSilence(n *absentNode) {
	message := fmt.Sprintf("not responding for %v", p.timing.LostAfter)
	if n.wasExtended {
		message = fmt.Sprintf("not responding for %v, in which its witnesses' extension had to end first", n.silence.Round(time.Second))
	}
	if len(n.Owners) == 0 { // An idle node has no lease keeper that could tell which it is.
		message = "agent or node is down: " + message
	}
	p.decide(n.Node, "lost", p.tracker.LoseNodeCommand(p.view, n.Node, message))
}

// endUnreachableAttempts ends the attempts whose other nodes cannot reach a suspect node. Once nothing else runs there, the node is lost.
func (p *pass) endUnreachableAttempts(n *absentNode) {
	hasLiveAttempt, hasFailedAttempt := false, false
	for a := range p.view.NodeAttempts(n.Number) {
		if !p.isLiveOn(a, n.Number) {
			hasFailedAttempt = hasFailedAttempt || hasFailedOn(a, n.Node)
			continue
		}
		hasLiveAttempt = true
		if isRunning(a) && p.probesOf(n, a) == unreachable {
			p.endAttempt(n, a, apiv1.FailureClass_FAILURE_CLASS_HARDWARE,
				fmt.Sprintf("node %s did not respond for %v, and none of the job's other nodes can reach it", n.Spec.Name, p.timing.Lease))
		}
	}
	if hasFailedAttempt && !hasLiveAttempt {
		p.decide(n.Node, "lost", p.tracker.LoseNodeCommand(p.view, n.Node, fmt.Sprintf("not responding for %v, which failed its jobs", p.timing.Lease)))
	}
}

// hasFailedOn reports whether an attempt has ended because of a node, or goes on without it.
func hasFailedOn(a *apiv1.Attempt, n *apiv1.Node) bool {
	isItsFailure := func(c *apiv1.NodeChange) bool {
		return c.Cause == apiv1.NodeChange_CAUSE_FAILED && c.Node == n.Spec.Name
	}
	hasEnded := a.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE && a.FaultNode == n.Spec.Name
	return hasEnded || slices.ContainsFunc(a.Membership.GetChanges(), isItsFailure)
}

func isRunning(a *apiv1.Attempt) bool { return a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING }

type probeResult uint8

const (
	// undecided: some node has yet to report, or the attempt has no other node that could.
	undecided probeResult = iota
	reachable
	unreachable
)

// probesOf sums up what the probers of an attempt that have a lease report of a silent one. It stops at the first that does not say "unreachable".
func (p *pass) probesOf(n *absentNode, a *apiv1.Attempt) probeResult {
	p.tracker.mu.Lock()
	defer p.tracker.mu.Unlock()
	result := undecided
	for _, number := range fsm.Probers(p.view, a) {
		if number == n.Number || p.silent[number] || slices.Contains(a.Membership.GetVacant(), number) {
			continue
		}
		switch reached, known := p.tracker.records[number].findingAbout(n.Node, a); {
		case known && !reached:
			result = unreachable
		case !isUp(p.view.Node(number)):
		case reached:
			return reachable
		default:
			return undecided
		}
	}
	return result
}

// concludeSelfFencedWork ends the self-fencing attempts of a node that has self-fenced, and confirms the cleanup of those that have ended.
func (p *pass) concludeSelfFencedWork(n *absentNode) {
	awaitsPowerFence := p.tracker.awaitsPowerFence(p.view, n.Node, p.at)
	for a := range p.view.NodeAttempts(n.Number) {
		isEnding := a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDING || hasLeftRunningAttempt(a, n.Number)
		switch {
		case !selfFences(p.view, a):
		case !isUp(n.Node):
			if isEnding && !awaitsPowerFence {
				p.decide(n.Node, "fenced", fenceLostNodeCommand(n.Node))
			}
		case isEnding && awaitsPowerFence && !nodes.NeverStartsOn(p.view, a, n.Number):
		case !p.isLiveOn(a, n.Number):
			p.confirmCleanup(n, a)
		case p.silent[n.Number] && isRunning(a):
			p.endSelfFencedAttempt(n, a)
		}
	}
}

func hasLeftRunningAttempt(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node && l.Started })
}

// endSelfFencedAttempt blames the node, unless it is alive and has only not got through to the controllers since an outage.
func (p *pass) endSelfFencedAttempt(n *absentNode, a *apiv1.Attempt) {
	outage := p.view.Outage()
	if outage != nil && !n.lastSign.After(clustertime.ToLocal(outage.EndTime.AsTime())) && p.probesOf(n, a) == reachable {
		p.endAttempt(n, a, apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE,
			fmt.Sprintf("node %s has not reached the controllers since their outage, and the job's tasks on it have self-fenced", n.Spec.Name))
		return
	}
	p.endAttempt(n, a, apiv1.FailureClass_FAILURE_CLASS_HARDWARE,
		fmt.Sprintf("node %s did not respond for %v, and the job's tasks on it have self-fenced", n.Spec.Name, p.timing.Deadline()))
}

// confirmUnstartedAttempts is for jobs that do not self-fence. It needs no evidence: the node was never told to execute them.
func (p *pass) confirmUnstartedAttempts(n *absentNode) {
	for a := range p.view.NodeAttempts(n.Number) {
		if !selfFences(p.view, a) && nodes.NeverStartsOn(p.view, a, n.Number) {
			p.confirmCleanup(n, a)
		}
	}
}

func (p *pass) endAttempt(n *absentNode, a *apiv1.Attempt, class apiv1.FailureClass, message string) {
	end := &logv1.EndAttempt{JobId: a.JobId, Fence: a.Fence, Failure: class, FaultTime: timestamppb.New(clustertime.FromLocal(n.lastSign)), Sentence: message}
	if class == apiv1.FailureClass_FAILURE_CLASS_HARDWARE {
		end.FaultNode, end.SilentSinceOutage = n.Number, p.tracker.IsUnreported(n.Node)
	}
	p.decide(n.Node, fmt.Sprintf("failed for job %d", a.JobId), &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: end}})
}

func (p *pass) confirmCleanup(n *absentNode, a *apiv1.Attempt) {
	fence := &logv1.FenceNode{Node: n.Number, Epoch: n.Epoch, JobId: a.JobId, Attempt: a.Number}
	p.decide(n.Node, fmt.Sprintf("fenced for job %d", a.JobId), &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: fence}})
}

// LoseNodeCommand marks a node as down.
func (t *Tracker) LoseNodeCommand(v *fsm.View, n *apiv1.Node, message string) *logv1.Command {
	lose := &logv1.LoseNode{Node: n.Number, Epoch: n.Epoch, Sentence: message, SilentSinceOutage: t.IsUnreported(n)}
	return &logv1.Command{Op: &logv1.Command_LoseNode{LoseNode: lose}}
}

// fenceLostNodeCommand confirms the cleanup of the self-fencing attempts that a node had before it went down.
func fenceLostNodeCommand(n *apiv1.Node) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: n.Number, Epoch: n.Epoch - 1}}}
}

func suspectNodeCommand(n *apiv1.Node, suspect bool) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SuspectNode{SuspectNode: &logv1.SuspectNode{Node: n.Number, Epoch: n.Epoch, Suspect: suspect}}}
}
