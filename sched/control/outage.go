package control

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/proto/outage"
)

// followAgent keeps agentsAway equal to a node's record. The barrier looks at a gang whenever one of its nodes is prepared, and must
// not read the records of all the others each time.
func (g *launchBarrier) followAgent(v *fsm.View, number uint32) {
	if outage.AgentAway(v.Node(number)) {
		g.agentsAway[number] = true
	} else {
		delete(g.agentsAway, number)
	}
}

// waitsForAgent reports whether a step must wait because a lease keeper, which prepares nothing, stands in for the agent of one of its
// nodes, or because a mass outage has cut one off. Timing the step out would fail the job's script. The time for preparing starts again
// when the last agent is back.
func (g *launchBarrier) waitsForAgent(w *waiting, at time.Time) bool {
	var cutOff map[uint32]bool
	if g.r.nodes.IsMassOutage() {
		cutOff = g.r.nodes.SilentNodes()
	}
	away := len(g.agentsAway)+len(cutOff) > 0 && slices.ContainsFunc(w.nodes, func(n uint32) bool { return g.agentsAway[n] || cutOff[n] })
	if away || w.agentWasAway {
		w.since = at
	}
	w.agentWasAway = away
	return away
}

// blameworthy returns the late nodes that are charged a launch failure: not those whose agents are away or unheard, which never tried.
// In a mass outage the controllers may not have heard them.
func (g *launchBarrier) blameworthy(v *fsm.View, late []uint32) []uint32 {
	if g.r.nodes.IsMassOutage() || len(late) > maxBlamedLate {
		return nil
	}
	silent := g.r.unavailableNodes()
	return slices.DeleteFunc(slices.Clone(late), func(n uint32) bool { return silent[n] || outage.AgentAway(v.Node(n)) })
}
