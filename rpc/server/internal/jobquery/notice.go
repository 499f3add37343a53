package jobquery

import (
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// noticeEvery is how often a step's nodes are checked for a caller who waits for its end, whom each node's exit would otherwise wake.
const noticeEvery = time.Second

// noticed tells whether somebody who waits for a step's end and has heard one notice should hear another. It looks at the step's nodes at
// most once in noticeEvery, because each of a thousand ends wakes who waits.
func noticed(seen *string) func(*fsm.View, *apiv1.Step) bool {
	var next time.Time
	return func(view *fsm.View, step *apiv1.Step) bool {
		if seen == nil {
			return false
		}
		if now := time.Now(); !step.Ending && now.Before(next) {
			return false
		} else if !step.Ending {
			next = now.Add(noticeEvery)
		}
		return notice(view, step) != *seen
	}
}

// notice says why a step is being ended or, while it goes on, which of its nodes are lost or do not answer. Empty if all is well, and when the step
// is over: then its record says everything.
func notice(view *fsm.View, step *apiv1.Step) string {
	switch {
	case fsm.StepEnded(step.State):
		return ""
	case step.Ending:
		return step.EndSentence
	case step.State != apiv1.StepState_STEP_STATE_RUNNING:
		return ""
	}
	var lost, silent []string
	var here map[uint32]bool
	if job := view.Job(step.JobId); job.GetSpec().GetNoKill() { // others end with a node that is lost
		attempt := view.Attempt(step.JobId, step.Attempt)
		here = set(attempt.GetUnaccounted())
		for _, left := range attempt.GetLeftovers() {
			here[left.Node] = here[left.Node] && !left.Started
		}
	}
	for _, group := range step.Placement.GetGroups() {
		for _, number := range group.Nodes {
			switch node := view.Node(number); {
			case node == nil:
			case here != nil && !here[number]:
				lost = append(lost, node.Spec.GetName())
			case node.State == apiv1.NodeState_NODE_STATE_DOWN && slices.Contains(step.Unreported, number):
				silent = append(silent, node.Spec.GetName())
			}
		}
	}
	return strings.Join(slices.Concat(
		about(lost, "is lost; the step continues without it", "are lost; the step continues without them"),
		about(silent, "is not responding; the step continues and waits for it until it is declared lost",
			"are not responding; the step continues and waits for them until they are declared lost")), "; ")
}

// about is a sentence about nodes, if there are any.
func about(nodes []string, one, many string) []string {
	slices.Sort(nodes)
	switch nodes = slices.Compact(nodes); len(nodes) {
	case 0:
		return nil
	case 1:
		return []string{"node " + nodes[0] + " " + one}
	}
	notation.Sort(nodes)
	return []string{"nodes " + notation.Fold(nodes) + " " + many}
}
