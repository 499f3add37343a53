package gang

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The checks of this file need no test of the feature level: below level.NetworkRules, no setting can turn a rule on.

// CheckNetwork checks a placement against the hard rules of the network, each component by itself. Spares count too, because a
// spare elsewhere could replace no node.
func CheckNetwork(v *state.View, p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if v.NetworkRules() == nil {
		return nil
	}
	for i, r := range shape.Components(job.Spec.Resources) {
		var nodes []uint32
		for _, g := range p.Placement.Groups {
			if int(g.Component) == i {
				nodes = append(nodes, g.Nodes...)
			}
		}
		rule := networkRule(v, job, r, len(nodes))
		if err := rule.Check(placesOf(v, append(nodes, sparesOf(p, job)...))); err != nil {
			return txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "the placement of job %d %s", job.Id, err.Error())
		}
	}
	return nil
}

// sparesOf returns the spares that must suit a component. Those of a heterogeneous job are checked when they are used.
func sparesOf(p *logv1.Place, job *apiv1.Job) []uint32 {
	if len(job.Spec.Resources.GetComponents()) > 0 {
		return nil
	}
	return shape.Nodes(p.Spares)
}

// CheckJoiningNetwork checks nodes that join a running attempt, whose nodes are members. staying are the members that have no reason
// to leave. An attempt may be older than the rule and break it; it then gets replacements in the domains that it already uses.
func CheckJoiningNetwork(v *state.View, job *apiv1.Job, members, staying, joining []uint32) *apiv1.ErrorDetail {
	if v.NetworkRules() == nil || len(job.Spec.Resources.GetComponents()) > 0 {
		return nil
	}
	rule := networkRule(v, job, job.Spec.Resources, len(members))
	domains, parts := map[fabric.Zone]bool{}, map[fabric.Zone]bool{}
	for _, place := range placesOf(v, members) {
		domains[rule.Domain(place)] = true
	}
	for _, place := range placesOf(v, staying) {
		parts[rule.Part(place)] = true
	}
	allowedParts := max(rule.MaxParts, len(parts), 1)
	for i, place := range placesOf(v, joining) {
		parts[rule.Part(place)] = true
		if !domains[rule.Domain(place)] || len(parts) > allowedParts {
			return txn.Refuse("PLACEMENT_UNASKED", txn.JobSubject(job.Id), "with node %s, the nodes of job %d would not be %s",
				v.Node(joining[i]).Spec.Name, job.Id, rule.String())
		}
	}
	return nil
}

// networkRule returns the rule for a component that has so many nodes. An elastic job counts with its largest size, so that it can
// grow. The planner may apply the stricter rule of the fewest nodes that could hold the job.
func networkRule(v *state.View, job *apiv1.Job, r *apiv1.ResourceRequest, nodes int) fabric.Rule {
	size := max(nodes, int(r.GetNodesMin()))
	if job.Spec.Recovery.GetElastic() != nil {
		size = max(size, int(r.GetNodesMax()))
	}
	if size <= 1 {
		return fabric.Rule{}
	}
	return v.NetworkRules().For(size, r.GetSwitches() > 0, r.GetSegment() > 0)
}

func placesOf(v *state.View, nodes []uint32) []fabric.Place {
	places := make([]fabric.Place, 0, len(nodes))
	for _, number := range nodes {
		places = append(places, v.Place(v.Node(number).Spec))
	}
	return places
}
