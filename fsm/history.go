package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// maxTerms bounds the leader terms that the state remembers. The position of an agent that was away for more elections is
// judged by its job id alone.
const maxTerms = 128

// PositionOf returns where a view is in the history of its cluster.
func PositionOf(v *View) *logv1.Position {
	position := &logv1.Position{
		ClusterId: v.ClusterID(), Revision: v.Revision(), LastJobId: v.NextJobID() - 1,
		RestoredIncarnation: records.LastRestore(v).GetIncarnation(), LastNodeNumber: v.NextNodeNumber() - 1,
	}
	if terms := v.Terms(); len(terms) > 0 {
		position.Term = terms[len(terms)-1]
	}
	return position
}

// HasReached reports whether a view has passed through a position of its own cluster. If not, the view lags, or the state went back
// in time. Positions of earlier incarnations count as reached: what was lost of those has been dealt with.
//
// After a rollback the log index soon passes the position's again, so the term is compared as well.
func HasReached(v *View, p *logv1.Position) bool {
	if p.GetRevision().GetIncarnation() < v.Incarnation() {
		return true
	}
	if records.CompareRevisions(v.Revision(), p.GetRevision()) < 0 || p.GetLastJobId() >= v.NextJobID() {
		return false
	}
	if p.GetTerm() == nil {
		return true
	}
	terms, index := v.Terms(), p.GetRevision().GetIndex()
	for _, term := range slices.Backward(terms) {
		if term.Index <= index {
			return proto.Equal(term, p.GetTerm())
		}
	}
	return len(terms) == maxTerms // the position is older than what is remembered
}

// noteTerm records the first command of a leader term.
func (m *Machine) noteTerm(index, term uint64, cmd *logv1.Command) {
	terms := m.s.Terms()
	if m.s.Level() < level.History || (len(terms) > 0 && terms[len(terms)-1].Term == term) {
		return
	}
	kept := slices.Clone(terms[max(0, len(terms)+1-maxTerms):])
	m.s.SetTerms(append(kept, &logv1.TermStart{Term: term, Index: index, Time: m.proposed(cmd)}))
}

// noteRollback records a rollback, and launches again what was being launched: a node may hold other work under the same job id and
// fence from the lost history.
func (m *Machine) noteRollback(rollback *logv1.Rollback) {
	identity.SuspendJoinTokens(m.store.Tx)
	if rollback.Restore != nil {
		m.s.SetRollback(rollback)
		m.restore.Begin()
		return
	}
	rollback.Restore = records.LastRestore(&m.s.View) // replaced controllers stay refused
	m.s.SetRollback(rollback)
	for _, a := range slices.Collect(m.s.LiveAttempts()) {
		if a.State == records.AttemptPreparing {
			m.attempts.Finish(a, outcome.Ending{Class: records.ClassLaunch, Message: "the controllers' state went back in time during the launch"})
		}
	}
}
