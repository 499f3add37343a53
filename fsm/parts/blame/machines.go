package blame

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/state"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// maxMachineRecords bounds the records, which outlive the machines of an autoscaler. Every new pod names them all.
const maxMachineRecords = 1000

// ChangeMachine changes a machine's record. A machine of which nothing bad is known has none.
func (m *Manager) ChangeMachine(name string, change func(*logv1.MachineRecord)) {
	key := state.EntryMachine.Key(name)
	old := m.State.Entry(key).GetMachine()
	record := cmp.Or(proto.CloneOf(old), &logv1.MachineRecord{Name: name})
	change(record)
	if record.Drain == nil && len(record.Faults) == 0 && record.LaunchFailures == 0 {
		if old != nil {
			m.State.RemoveEntry(key)
		}
		return
	}
	if old == nil {
		m.makeRoomForMachine()
	}
	m.State.PutEntry(&logv1.Entry{Key: key, Revision: m.Revision, Item: &logv1.Entry_Machine{Machine: record}})
}

// makeRoomForMachine forgets the record that has been unchanged longest, and a drained machine only if all are drained.
func (m *Manager) makeRoomForMachine() {
	entries := slices.Collect(m.State.Entries(state.EntryMachine))
	if len(entries) < maxMachineRecords {
		return
	}
	undrained := slices.DeleteFunc(slices.Clone(entries), func(e *logv1.Entry) bool { return e.GetMachine().Drain != nil })
	if len(undrained) > 0 {
		entries = undrained
	}
	oldest := slices.MinFunc(entries, func(a, b *logv1.Entry) int { return cmp.Compare(a.Revision.Index, b.Revision.Index) })
	m.State.RemoveEntry(oldest.Key)
}
