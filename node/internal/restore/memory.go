package restore

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/internal/membership"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

// A job publishes outputs and commits checkpoints straight to the controllers, so a restore loses the newest of them. The job's first
// node therefore remembers what its orders say of both. Orders from a restored state never replace what is newer.

// Remember updates an attempt's record from a new order, and reports whether it has changed.
func Remember(record *nodev1.AttemptRecord, order *nodev1.DesiredAttempt) bool {
	hasPublished := publication.Lacks(record.GetPublications(), order.GetPublications())
	if hasPublished {
		record.Publications = publication.Merge(record.GetPublications(), order.GetPublications())
	}
	hasCommitted := membership.CompareRevisions(order.GetCommitted().GetRevision(), record.GetCommitted().GetRevision()) > 0
	if hasCommitted {
		record.Committed = order.GetCommitted()
	}
	return hasPublished || hasCommitted
}

// trimCommitted drops the checkpoints that the restored state has, and those that do not fit into roomBytes.
func trimCommitted(attempts []*logv1.PastAttempt, restore *logv1.Restore, roomBytes int) {
	for _, past := range slices.Backward(attempts) {
		size := proto.Size(past.Committed)
		if size > roomBytes || membership.CompareRevisions(past.Committed.GetRevision(), restore.GetStateRevision()) <= 0 {
			past.Committed = nil
			continue
		}
		roomBytes -= size
	}
}
