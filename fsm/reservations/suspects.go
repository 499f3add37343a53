package reservations

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job that leaves a suspect node has only its reservation to choose from, so the nodes that it avoids would use up the
// spares. The reservation therefore exchanges such a node when it is idle, and takes one only if there is no other.

// avoidedIn returns the nodes that the jobs in a reservation avoid.
func avoidedIn(v *state.View, r *apiv1.Reservation) map[uint32]bool {
	nodes := map[uint32]bool{}
	for a := range v.LiveAttempts() {
		if a.Reservation != r.Name {
			continue
		}
		for _, avoided := range v.Job(a.JobId).Status.AvoidedNodes {
			for _, n := range pools.NodesOfSuspect(v, avoided) {
				nodes[n.Number] = true
			}
		}
	}
	return nodes
}

// findAvoidedNodes returns the nodes of a reservation that work and are idle, but that its jobs avoid.
func findAvoidedNodes(v *state.View, r *apiv1.Reservation, failed []uint32) (idle []uint32) {
	if !ReplacesNodes(r) || isPartial(r) {
		return nil
	}
	isAvoided := avoidedIn(v, r)
	for _, number := range r.Nodes {
		if isAvoided[number] && !slices.Contains(failed, number) && len(slices.Collect(v.NodeAttempts(number))) == 0 {
			idle = append(idle, number)
		}
	}
	return idle
}

// withoutAvoided drops the candidates that the reservation's jobs avoid, unless there are no others.
func (h *honour) withoutAvoided(candidates []candidate) []candidate {
	isAvoided := avoidedIn(h.v, h.r)
	others := slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return isAvoided[c.Node] })
	if len(others) > 0 {
		return others
	}
	return candidates
}

// keepUnclaimedAvoided takes the avoided nodes out of the shortage, unless a better node is claimed for them.
func (s *Shortage) keepUnclaimedAvoided(v *state.View) {
	if len(s.avoided) == 0 {
		return
	}
	isAvoided := avoidedIn(v, s.Reservation)
	s.Claims = slices.DeleteFunc(s.Claims, func(c Claim) bool { return slices.Contains(s.avoided, c.Failed) && isAvoided[c.Node] })
	for i, c := range s.Claims {
		if slices.Contains(s.avoided, c.Failed) { // A mere suspicion is no reason to preempt a job.
			s.Claims[i].Victims = nil
		}
	}
	s.Failed = slices.DeleteFunc(s.Failed, func(node uint32) bool {
		isClaimedFor := slices.ContainsFunc(s.Claims, func(c Claim) bool { return c.Failed == node })
		return slices.Contains(s.avoided, node) && !isClaimedFor
	})
	slices.Sort(s.Failed)
}
