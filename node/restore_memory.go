package node

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/internal/membership"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

// A job publishes outputs and commits checkpoints straight to the controllers, so a restore loses the newest of them. The job's first
// node therefore remembers what its orders say of both. Orders from a restored state never replace what is newer.

// rememberForRestore updates the attempts' records from new orders. a.mu is held.
func (a *Agent) rememberForRestore(orders []*nodev1.DesiredAttempt) {
	for _, order := range orders {
		at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]
		if at != nil && at.remember(order) {
			a.records.saveAttempt(at)
		}
	}
}

// remember reports whether the record has changed.
func (at *attempt) remember(order *nodev1.DesiredAttempt) bool {
	hasPublished := publication.Lacks(at.record.GetPublications(), order.GetPublications())
	if hasPublished {
		at.record.Publications = publication.Merge(at.record.GetPublications(), order.GetPublications())
	}
	hasCommitted := membership.CompareRevisions(order.GetCommitted().GetRevision(), at.record.GetCommitted().GetRevision()) > 0
	if hasCommitted {
		at.record.Committed = order.GetCommitted()
	}
	return hasPublished || hasCommitted
}

// publicationsToReport returns the publications for the report of a step's end. a.mu is held.
func (a *Agent) publicationsToReport(s *step) []*apiv1.Revision {
	at := a.attempts[s.key]
	if at == nil || !s.isFirstStep() {
		return nil
	}
	return at.record.GetPublications()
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
