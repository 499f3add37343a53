package fsm

import (
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
)

// The state remembers the last outage of the control plane, so that a node that self-fenced in it is not taken for faulty.

const nsPerMs = 1_000_000

// advance moves the state to a command's revision and time. Each renewal of a lease needs a log entry, so a gap of a whole lease
// between two entries is an outage.
func (m *Machine) advance(to *timestamppb.Timestamp) {
	before := m.now()
	m.s.Advance(m.rev, to)
	if m.s.Level() >= level.ControlPlaneFailures && m.nowNs()-records.Nanos(before) >= m.outageGapNs() {
		m.recordOutage(before)
	}
}

// outageGapNs is shorter in a large cluster, where an election that takes a third of a lease shows that the controllers are overloaded.
func (m *Machine) outageGapNs() int64 {
	lease := int64(m.s.Settings().LeaseMs) * nsPerMs
	if m.s.Level() >= level.StretchedLeases && m.s.PoweredNodeCount() > stretchAbove {
		return lease / stretchFactor
	}
	return lease
}

// recordOutage notes an outage that has lasted until now. One that follows closely on the last continues it.
func (m *Machine) recordOutage(start *timestamppb.Timestamp) {
	if last := m.s.Outage(); last != nil && records.Nanos(start) <= lastSelfFenceNs(last, m.s.Settings()) {
		start = last.StartTime
	}
	m.s.SetOutage(&logv1.Outage{StartTime: start, EndTime: m.now()})
}

// hadOutageSince reports whether an outage has lasted until after some time.
func hadOutageSince(v *View, t *timestamppb.Timestamp) bool {
	return v.Outage() != nil && records.Later(v.Outage().EndTime, t)
}

// lastSelfFenceNs is the latest deadline that a node can have missed because of an outage.
func lastSelfFenceNs(outage *logv1.Outage, settings *apiv1.Settings) int64 {
	return records.Nanos(outage.EndTime) + (int64(settings.LeaseMs)+int64(settings.FenceWindowMs))*nsPerMs
}

// endIfSelfFencedInOutage ends a running attempt as a failure of the control plane if a node's step reached its fencing deadline in
// the last outage, and reports whether that was so. If the step is a group's, only that group restarts.
func (m *Machine) endIfSelfFencedInOutage(a *apiv1.Attempt, step *apiv1.Step, node uint32, e *logv1.StepEnded) bool {
	outage := m.s.Outage()
	isScriptFailure := step.Id == BatchStep && e.FirstFailure != nil // An agent reports a partition within the job so.
	delay := FenceDelayOn(a, m.s.Node(node))
	selfFences := m.s.Job(a.JobId).Spec.AutomaticRecovery || delay > 0
	hasSelfFenced := selfFences && !isScriptFailure && step.StartTime != nil
	if outage == nil || !hasSelfFenced || a.State != attemptRunning || m.goesOnWithout(a, node) || isStartedLeftover(a, node) {
		return false
	}
	ranMs := min(e.ElapsedMs, uint64(max(0, m.nowNs()-records.Nanos(step.StartTime))/nsPerMs))
	fencedAt := records.Nanos(step.StartTime) + int64(ranMs)*nsPerMs
	deadline := fencedAt - delay.Nanoseconds()
	if deadline < records.Nanos(outage.StartTime) || deadline > lastSelfFenceNs(outage, m.s.Settings()) {
		return false
	}
	if isGroupStep(step) {
		return true
	}
	m.finishAttempt(a, ending{
		class:  classControlPlane,
		failed: &timestamppb.Timestamp{Seconds: fencedAt / 1e9, Nanos: int32(fencedAt % 1e9)},
		sentence: fmt.Sprintf("the controllers renewed no lease of node %s during an outage of %d s, and too few other nodes answered it, so it self-fenced",
			m.s.Node(node).Spec.Name, outage.EndTime.Seconds-outage.StartTime.Seconds),
	})
	return true
}

// isAboutOutageLoss reports whether the command is about a node that went away while the cluster was down, as all do in a power cut.
func isAboutOutageLoss(cmd *logv1.Command) bool {
	return cmd.GetJoinNode().GetSilentSinceOutage() || cmd.GetLoseNode().GetSilentSinceOutage() || cmd.GetEndAttempt().GetSilentSinceOutage()
}

// spareUnstarted makes a node's failure a failed launch for an attempt that has not started. Nothing of it has run, so the job waits
// again even if it may not be repeated. Any other job follows its recovery rules, which may keep its other nodes.
func (m *Machine) spareUnstarted(a *apiv1.Attempt, e ending) ending {
	if m.s.Level() < level.PowerCuts || a.State != attemptPreparing {
		return e
	}
	if e.class == classHardware && !m.s.Job(a.JobId).Spec.Requeue {
		e.class, e.fault = classLaunch, 0
	}
	e.isOutage = e.isOutage || isAboutOutageLoss(m.cmd)
	return e
}
