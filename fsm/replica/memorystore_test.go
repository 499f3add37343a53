package replica

import (
	"testing"

	"github.com/hashicorp/raft"
)

// hashicorp/raft deletes the whole log after a snapshot, and panics if it then has to apply one of the later entries.
func TestALogInMemoryKeepsTheEntriesAfterAnInstalledSnapshot(t *testing.T) {
	disk := NewInMemoryDisk("m1")
	disk.snaps.newest = &memorySink{meta: raft.SnapshotMeta{Index: 2}}
	log := memoryRaftLog{disk.log, disk.snaps}
	if err := log.StoreLogs([]*raft.Log{{Index: 1}, {Index: 2}, {Index: 3}}); err != nil {
		t.Fatal(err)
	}
	if err := log.DeleteRange(1, 3); err != nil || log.first() != 3 || log.last() != 3 {
		t.Errorf("the log has the entries %d to %d: %v", log.first(), log.last(), err)
	}
}
