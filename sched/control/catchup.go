package control

import (
	"cmp"
	"fmt"
	"strings"
)

// maxSnapshotsInARow is how many snapshots a follower may install without taking a log entry before that is an alarm. A second
// one is needed when the leader compacts its log during the first.
const maxSnapshotsInARow = 2

// snapshotLoopMessage names the followers that install one snapshot after another; empty if there are none.
func (r *leaderTerm) snapshotLoopMessage() string {
	var names []string
	for _, server := range r.cfg.Replica.Servers() {
		if server.SnapshotsInARow > maxSnapshotsInARow {
			names = append(names, cmp.Or(r.cfg.Replica.View().Member(server.ID).GetName(), server.ID))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("controller %s installs one snapshot after another and does not catch up; check its disk and network, then restart it",
		strings.Join(names, ", "))
}
