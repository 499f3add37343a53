package fsm

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
)

const (
	// lemonWindowS is the time in which the failures of a node are counted, in seconds of state time.
	lemonWindowS = 7 * 86_400
	// faultMemoryS is how long failures of a node are remembered, in seconds of state time.
	faultMemoryS = 30 * 86_400
)

// suspectNode marks a node of which nothing was heard for a lease, or takes the mark away.
func (m *Machine) suspectNode(c *logv1.SuspectNode) *logv1.Result {
	n := m.s.Node(c.Node)
	if n == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", c.Node), "there is no node with the number %d", c.Node))
	}
	subject := "node " + n.Spec.Name
	switch {
	case n.Epoch != c.Epoch:
		return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", n.Spec.Name, n.Epoch, c.Epoch))
	case n.State != nodeUp:
		return txn.Refused(txn.Refuse("NODE_DOWN", subject, "node %s is lost already", n.Spec.Name))
	case n.Suspect != c.Suspect:
		m.changeNode(n, func(n *apiv1.Node) { n.Suspect = c.Suspect })
	}
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// recordHardwareFault charges a failure of hardware to a node, and drains it when there are too many. One failure counts once, however many attempts it ends:
// until the node's checks have passed, whatever else fails there is the same.
func (m *Machine) recordHardwareFault(number, job uint32, sentence string) {
	n := m.s.Node(number)
	if n == nil || n.Untested || isAboutOutageLoss(m.cmd) {
		return
	}
	m.changeNode(n, func(n *apiv1.Node) {
		now := m.now().Seconds
		n.Faults, n.Untested = withFault(n.Faults, &apiv1.NodeFault{Time: m.now(), JobId: job, Sentence: sentence}), true
		recent := uint32(0)
		for _, f := range n.Faults {
			if f.Time.Seconds > now-lemonWindowS && !f.Reported {
				recent++
			}
		}
		if recent >= m.s.Settings().LemonFaults && !n.Drain {
			m.drainForFailures(n, fmt.Sprintf("its hardware failed %d times within 7 days, the last time: %s", recent, sentence))
		}
	})
	m.s.Touch(number)
}

// withFault returns a node's history with one more entry. Reports are forgotten first, so that users cannot push failures out.
func withFault(old []*apiv1.NodeFault, fault *apiv1.NodeFault) []*apiv1.NodeFault {
	faults := slices.DeleteFunc(slices.Clone(old), func(f *apiv1.NodeFault) bool { return f.Time.Seconds < fault.Time.Seconds-faultMemoryS })
	if faults = append(faults, fault); len(faults) <= recovery.MaxFaults {
		return faults
	}
	oldest := max(0, slices.IndexFunc(faults, (*apiv1.NodeFault).GetReported))
	return slices.Delete(faults, oldest, oldest+1)
}

// markTested notes that a node's checks have run since its last failure.
func (m *Machine) markTested(n *apiv1.Node) *apiv1.Node {
	if !n.Untested {
		return n
	}
	m.s.Touch(n.Number)
	return m.changeNode(n, func(n *apiv1.Node) { n.Untested = false })
}

// takeFirstFailure keeps the first task of a step that ended with an error, by the nodes' clocks; of two at the same time the lower rank.
func (m *Machine) takeFirstFailure(step *apiv1.Step, node uint32, ranks []uint32, f *apiv1.FailedTask) {
	if f == nil || len(f.LastLines) > bounds.MaxNameBytes {
		return
	}
	if _, own := slices.BinarySearch(ranks, f.Rank); !own {
		return
	}
	// The entry was decoded a moment ago: its messages belong to nobody else.
	f.Node = node
	if f.Time == nil || f.Time.CheckValid() != nil {
		f.Time = m.now()
	}
	if first := step.FirstFailure; first == nil || records.Later(first.Time, f.Time) || !records.Later(f.Time, first.Time) && f.Rank < first.Rank {
		step.FirstFailure = f
	}
}
