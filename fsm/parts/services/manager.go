package services

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/failures"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Manager changes roles within the command that its store holds. Package fsm sets the exported fields once.
type Manager struct {
	*store.Store
	Attempts *attempts.Manager
	Failures *failures.Manager

	// due has the attempts whose roles are reviewed at the end of the command.
	due []uint64
}

// QueueReview has the roles of an attempt reviewed at the end of the command.
func (m *Manager) QueueReview(job, attempt uint32) {
	if key := state.PackAttempt(job, attempt); !slices.Contains(m.due, key) {
		m.due = append(m.due, key)
	}
}

// StoreState stores the next state of a role, tells the nodes that follow it, and has it reviewed.
func (m *Manager) StoreState(r *rolestate.Role, next *apiv1.RoleState) {
	a := m.State.Attempt(r.Attempt.JobId, r.Attempt.Number)
	states := slices.Clone(a.Roles.GetStates())
	if states == nil {
		for _, other := range rolestate.All(m.View(), a) {
			states = append(states, other.State)
		}
	}
	states[r.Index] = next
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Roles = &apiv1.AttemptRoles{Generation: a.Roles.GetGeneration() + 1, States: states}
	})
	for _, node := range rolestate.Listeners(m.View(), a) {
		m.State.Touch(node)
	}
	m.QueueReview(a.JobId, a.Number)
}
