package diagnosis

import (
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has the rows of the table of adjustments.

// Circumstances say what else was happening to an attempt when it failed. A replica group has none.
type Circumstances struct {
	// HasRequestedRestart is set if a restart on request was pending.
	HasRequestedRestart bool
	// IsResizing is set if it had a notice to change its size.
	IsResizing bool
	// CanEvadeDrain is set if it had the notice of a drain, and has spares, can shrink, or loses a node that shuts down.
	CanEvadeDrain bool
	// OwesNodes is set if its nodes go to other jobs or to maintenance.
	OwesNodes bool
	// IsSuspendedByOperator is set if an operator had suspended it, so that its restart will be held.
	IsSuspendedByOperator bool
}

func changeAction(to apiv1.RecoveryAction) func(*inquiry) {
	return func(q *inquiry) { q.Action = to }
}

func isStop(action apiv1.RecoveryAction) bool { return action == fail || action == hold }

// isGroupThatRestarts exists because a group has no place in the queue: it restarts within its attempt, or not at all.
func (q *inquiry) isGroupThatRestarts() bool {
	return q.IsGroup && (q.Failure == preemption || !isStop(q.Action))
}

func (q *inquiry) wouldDropRequestedRestart() bool {
	return q.HasRequestedRestart && isStop(q.Action) && q.Failure != timeLimit
}

func (q *inquiry) movesOnNotice() bool {
	isRequeued := q.Action == requeue || q.Action == requeueFront
	evadesDrain := q.CanEvadeDrain && isRequeued
	return q.Failure == preemption && (q.IsResizing || evadesDrain)
}

func (q *inquiry) mustYieldNodes() bool { return q.Action == inPlace && q.OwesNodes }

// waitsForOperator exists because a held job keeps no nodes. Level 10 releases them too, but its stored diagnosis
// does not say so.
func (q *inquiry) waitsForOperator() bool {
	return q.Action == inPlace && q.IsSuspendedByOperator && q.Level > level.KeptSuspensions
}
