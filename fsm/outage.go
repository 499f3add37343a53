package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The state remembers the last outage of the control plane, so that a node that self-fenced in it is not taken for faulty.

// advance moves the state to a command's revision and time. Each renewal of a lease needs a log entry, so a gap of a whole lease
// between two entries is an outage.
func (m *Machine) advance(to *timestamppb.Timestamp) {
	before := m.store.Now()
	m.s.Advance(m.store.Revision, to)
	if m.s.Level() >= level.ControlPlaneFailures && m.store.NowNs()-records.Nanos(before) >= m.outageGapNs() {
		m.recordOutage(before)
	}
}

// outageGapNs is shorter in a large cluster, where an election that takes a third of a lease shows that the controllers are overloaded.
func (m *Machine) outageGapNs() int64 {
	lease := int64(m.s.Settings().LeaseMs) * records.NsPerMs
	if m.s.Level() >= level.StretchedLeases && m.s.PoweredNodeCount() > stretchAbove {
		return lease / stretchFactor
	}
	return lease
}

// recordOutage notes an outage that has lasted until now. One that follows closely on the last continues it.
func (m *Machine) recordOutage(start *timestamppb.Timestamp) {
	if last := m.s.Outage(); last != nil && records.Nanos(start) <= records.LastSelfFenceNs(last, m.s.Settings()) {
		start = last.StartTime
	}
	m.s.SetOutage(&logv1.Outage{StartTime: start, EndTime: m.store.Now()})
}
