package server

import (
	"github.com/muster-hpc/muster/fsm"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/agents"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
)

// Desired returns everything that a node shall do, as a Sync answers it from a view. It is for simulations, which answer Syncs
// without sockets.
func Desired(view *fsm.View, number uint32) []*nodev1.DesiredAttempt {
	return desired.Attempts(view, number, nil)
}

// WitnessesFor returns SyncResponse.witnesses for a node whose agent has sent a report: its newest witnesses, or nil if the agent has
// them or knows of none.
func WitnessesFor(view *fsm.View, number uint32, has *nodev1.WitnessReport) *nodev1.WitnessList {
	return agents.WitnessesFor(view, number, has)
}
