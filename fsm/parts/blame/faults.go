package blame

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// lemonWindowS is the time in which the failures of a node are counted, in seconds of state time.
	lemonWindowS = 7 * 86_400
	// faultMemoryS is how long failures of a node are remembered, in seconds of state time.
	faultMemoryS = 30 * 86_400
	// restS is how long a node gets no work that would be drained for failures if the hour allowed it.
	// The node then fails an occasional launch instead of every one, and returns by itself after a repair.
	restS = 600
	// nodeLaunchFailures is the number of consecutive launch failures of its own after which a node is drained. One can be bad luck.
	nodeLaunchFailures = 3
)

// RecordHardwareFault charges a failure of hardware to a node, and drains it when there are too many. One failure counts once, however many attempts it ends:
// until the node's checks have passed, whatever else fails there is the same.
func (m *Manager) RecordHardwareFault(number, job uint32, message string) {
	n := m.State.Node(number)
	if n == nil || n.Untested || records.IsAboutOutageLoss(m.Command) {
		return
	}
	m.ChangeNode(n, func(n *apiv1.Node) {
		now := m.Now().Seconds
		n.Faults, n.Untested = WithFault(n.Faults, &apiv1.NodeFault{Time: m.Now(), JobId: job, Sentence: message}), true
		recent := uint32(0)
		for _, f := range n.Faults {
			if f.Time.Seconds > now-lemonWindowS && !f.Reported {
				recent++
			}
		}
		if recent >= m.State.Settings().LemonFaults && !n.Drain {
			m.drainForFailures(n, fmt.Sprintf("its hardware failed %d times within 7 days, the last time: %s", recent, message))
		}
	})
	m.State.Touch(number)
}

// WithFault returns a node's history with one more entry. Reports are forgotten first, so that users cannot push failures out.
func WithFault(old []*apiv1.NodeFault, fault *apiv1.NodeFault) []*apiv1.NodeFault {
	faults := slices.DeleteFunc(slices.Clone(old), func(f *apiv1.NodeFault) bool { return f.Time.Seconds < fault.Time.Seconds-faultMemoryS })
	if faults = append(faults, fault); len(faults) <= recovery.MaxFaults {
		return faults
	}
	oldest := max(0, slices.IndexFunc(faults, (*apiv1.NodeFault).GetReported))
	return slices.Delete(faults, oldest, oldest+1)
}

// MarkTested notes that a node's checks have run since its last failure.
func (m *Manager) MarkTested(n *apiv1.Node) *apiv1.Node {
	if !n.Untested {
		return n
	}
	m.State.Touch(n.Number)
	return m.ChangeNode(n, func(n *apiv1.Node) { n.Untested = false })
}

// RecordLaunchFailure charges a launch failure to a node, and drains it when it was one too many in a row.
func (m *Manager) RecordLaunchFailure(number uint32, message string) {
	m.ChangeNode(m.State.Node(number), func(n *apiv1.Node) {
		n.LaunchFailures++
		if n.LaunchFailures >= nodeLaunchFailures && !n.Drain {
			m.drainForFailures(n, fmt.Sprintf("%d launches failed here in a row, the last one: %s", n.LaunchFailures, message))
		}
	})
}

// ClearLaunchFailures ends the row of launch failures of nodes that prepared something in time.
func (m *Manager) ClearLaunchFailures(numbers []uint32) {
	for _, number := range numbers {
		if n := m.State.Node(number); n.LaunchFailures > 0 {
			m.ChangeNode(n, func(n *apiv1.Node) { n.LaunchFailures = 0 })
		}
	}
}

// drainForFailures drains a node on which too much has failed. Beyond the hour's share it only rests: a prolog that is broken everywhere must not
// leave the cluster drained, and a node that stayed at work would always be the free one, and fail job after job.
func (m *Manager) drainForFailures(n *apiv1.Node, reason string) {
	n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, reason, "muster", m.Now()
	switch {
	case m.State.Level() < level.FailureDrainCap:
	case repair.MayDrain(m.View()):
		m.CountAutomaticDrain()
	default:
		n.ResumeTime = &timestamppb.Timestamp{Seconds: m.Now().Seconds + restS, Nanos: m.Now().Nanos}
		n.Reason += fmt.Sprintf("; it is tried again after %s, because automatic drains stop at %d%% of the nodes an hour", txn.FormatDuration(restS), m.State.Settings().HealthDrainPercent)
	}
}

// CountAutomaticDrain counts a drain towards the hour's cap.
func (m *Manager) CountAutomaticDrain() {
	m.State.SetHealthDrains(append(repair.RecentDrains(m.View()), m.Now()))
}

// TestReportedNodes enters an error in the history of nodes, and has their checks run. That counts towards no drain,
// and happens once an hour for a user and a node. It reports whether it has happened.
func (m *Manager) TestReportedNodes(job uint32, e *apiv1.ProgramError, names []string) (isNew bool) {
	for _, name := range names {
		n := m.State.NodeByName(name)
		if n == nil { // It was removed since.
			continue
		}
		if report := firsterrors.NewReport(n, m.State.Job(job), e, m.Now()); report != nil {
			m.ChangeNode(n, func(n *apiv1.Node) { n.Faults, n.Untested = WithFault(n.Faults, report), true })
			m.State.Touch(n.Number)
			isNew = true
		}
	}
	return isNew
}
