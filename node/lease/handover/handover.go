package handover

import (
	"time"

	"github.com/muster-hpc/muster/node/run/standby"
)

// Handover is one process's side of the arrangement. The zero value is an agent that leaves no keeper behind.
type Handover struct {
	// Board is the shared memory; nil in the zero value.
	Board     *standby.Board
	inherited bool
	// At most one side is set.
	agent  *agentSide
	keeper *keeperSide
}

// Superseded reports whether the other process has taken the node over: a keeper from this agent, or an agent from this keeper.
func (h *Handover) Superseded() bool {
	switch {
	case h.keeper != nil:
		return h.Board.AgentIsBack()
	case h.agent != nil:
		return h.Board.Takeovers() != h.agent.takeovers
	default:
		return false
	}
}

// Inherited reports whether the board has the leases of the processes that served the node before this one.
func (h *Handover) Inherited() bool { return h.inherited }

// PublishLease shares a lease with the other process. It must precede the echo of the grant: from then on the leader does not
// count the node as overdue, so no process here may tell a peer that the node has no lease.
func (h *Handover) PublishLease(end, deadline time.Duration) {
	if h.Board != nil {
		h.Board.Publish(end, deadline)
	}
}

// SharedLease returns the latest lease end and deadline that any process of the node has published; 0 without a board.
func (h *Handover) SharedLease() (end, deadline time.Duration) {
	if h.Board == nil {
		return 0, 0
	}
	return h.Board.LeaseEnd(), h.Board.Deadline()
}

// NoteWitnessDuty has a keeper stand in until some time, because another node has called this one as its witness.
func (h *Handover) NoteWitnessDuty(until time.Duration) {
	if h.Board != nil {
		h.Board.NoteWitnessDuty(until)
		h.WorkArrived()
	}
}

// Close releases the agent's link to the watchdog.
func (h *Handover) Close() error {
	if h.agent == nil {
		return nil
	}
	return h.agent.link.Close()
}
