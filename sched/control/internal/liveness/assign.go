package liveness

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// witnessCount witnesses are spread evenly over the nodes in the order of their blocks and then their names, which usually
	// follow the racks. With usualQuorum, a node survives an outage with four dead witnesses, and is fenced when a third of that order
	// fails with it.
	witnessCount, usualQuorum = 7, 3
	// toleranceShare divides the number of nodes. A witness that is this close to its ideal place is kept.
	toleranceShare = 32
	// maxChanges bounds one command to a third of a log entry.
	maxChanges = 2000
	// planPausePerNode bounds the share of the leader's time that planning takes.
	planPausePerNode = 500 * time.Microsecond
)

// ring has the nodes that can be witnesses, in the order of their blocks and names.
type ring struct {
	// members is in ascending order of numbers, by which a change is noticed.
	members []member
	ordered []member
	places  map[uint32]int
	// isStable is set while the number of members changes by under 1 % between plans. Spreading is pointless before that.
	isStable bool
	nextPlan time.Time
}

type member struct {
	number, epoch uint32
	block, name   string
}

func (g *ring) update(members []member) {
	change := len(members) - len(g.members)
	g.isStable = max(change, -change)*100 <= len(members)
	if slices.Equal(members, g.members) {
		return
	}
	g.members, g.ordered, g.places = members, slices.Clone(members), make(map[uint32]int, len(members))
	slices.SortStableFunc(g.ordered, func(a, b member) int {
		return cmp.Or(notation.Compare(a.block, b.block), notation.Compare(a.name, b.name))
	})
	for place, m := range g.ordered {
		g.places[m.number] = place
	}
}

// witnessesOf returns the witnesses for a member. It keeps those of a present set that are close to their ideal places.
func (g *ring) witnessesOf(number uint32, present []uint32) []uint32 {
	size := len(g.ordered)
	count := min(witnessCount, size-1)
	witnesses := make([]uint32, count)
	for i := range witnesses {
		ideal := (g.places[number] + (i+1)*size/(count+1)) % size
		witnesses[i] = g.ordered[ideal].number
		if len(present) != count {
			continue
		}
		place, isMember := g.places[present[i]]
		if distance := (place - ideal + size) % size; isMember && min(distance, size-distance) <= size/toleranceShare {
			witnesses[i] = present[i]
		}
	}
	return witnesses
}

// quorumOf returns how many of a node's witnesses must agree. With fewer than that silent, the others can confirm that it has
// self-fenced. In a small cluster it is therefore the outage limit, and it grows if the site has raised that limit.
func quorumOf(v *fsm.View, witnesses int) uint32 {
	byPercent := (int(v.Settings().GetLostLimitPercent())*(witnessCount+1) + 99) / 100
	return uint32(min(max(usualQuorum, byPercent), int(v.LostLimit()), witnesses))
}

// reporter is a healthy node that has synced in this term.
type reporter struct {
	*apiv1.Node
	isOlderAgent bool
	// confirmed is the version that its agent has confirmed. olderAgentSince is as in record.
	confirmed       *apiv1.Revision
	olderAgentSince time.Time
}

// PlanWitnesses returns the command that brings the witnesses of healthy nodes up to date, or nil.
func (t *Tracker) PlanWitnesses(v *fsm.View, at time.Time) *logv1.Command {
	if at.Before(t.ring.nextPlan) || t.IsMassOutage() && !t.hasOutlastedPause(TimingOf(v), at) {
		return nil
	}
	t.ring.nextPlan = at.Add(time.Duration(v.NodeCount()) * planPausePerNode)
	reporters, members := t.findReporters(v, at)
	t.ring.update(members)
	// Old agents are no witnesses. Among them, a few new ones are better off polling their peers, and so is the only node.
	hasOlderAgents := slices.ContainsFunc(reporters, func(r reporter) bool { return r.isOlderAgent })
	hasEnough := len(members) > witnessCount || len(members) > 1 && !hasOlderAgents
	var changes []*logv1.WitnessChange
	for _, r := range reporters {
		var change *logv1.WitnessChange
		if r.isOlderAgent {
			change = t.changeForOlderAgent(r, at)
		} else {
			change = t.changeFor(v, r, hasEnough)
		}
		if change.Confirmed != nil || change.Add != nil {
			changes = append(changes, change)
		}
		if len(changes) == maxChanges {
			break
		}
	}
	if len(changes) == 0 {
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_AssignWitnesses{AssignWitnesses: &logv1.AssignWitnesses{Changes: changes}}}
}

// findReporters also returns the nodes that can be witnesses. One that this term has not heard can be if it has witnesses itself.
func (t *Tracker) findReporters(v *fsm.View, at time.Time) (reporters []reporter, members []member) {
	timing := TimingOf(v)
	t.mu.Lock()
	defer t.mu.Unlock()
	for n := range v.Nodes() {
		if !isUp(n) || n.Suspect {
			continue
		}
		r := t.recordOf(n)
		hasSynced := r.sequence != 0 && r.epoch == n.Epoch
		if hasSynced && r.witnesses != nil || !hasSynced && hasWitnesses(newestSet(n)) {
			members = append(members, member{n.Number, n.Epoch, v.Place(n.Spec).Block, n.Spec.Name})
		}
		if hasSynced && r.stateByTime(timing, at) == Healthy {
			reporters = append(reporters, reporter{n, r.witnesses == nil, r.witnesses.GetConfirmed(), r.olderAgentSince})
		}
	}
	return reporters, members
}

func newestSet(n *apiv1.Node) *apiv1.WitnessSet {
	if len(n.WitnessSets) == 0 {
		return &apiv1.WitnessSet{PollsPeers: true}
	}
	return n.WitnessSets[len(n.WitnessSets)-1]
}

func (t *Tracker) changeFor(v *fsm.View, r reporter, hasEnough bool) *logv1.WitnessChange {
	change, newest := &logv1.WitnessChange{Node: r.Number}, newestSet(r.Node)
	isStale := len(r.WitnessSets) > 0 && newest.Version.GetIncarnation() < v.Incarnation()
	if len(r.WitnessSets) > 1 && !isStale {
		if records.CompareRevisions(r.confirmed, newest.Version) != 0 {
			return change
		}
		change.Confirmed = r.confirmed
	}
	wanted := &apiv1.WitnessSet{PollsPeers: true}
	if hasEnough {
		witnesses := t.ring.witnessesOf(r.Number, newest.Nodes)
		wanted = &apiv1.WitnessSet{Nodes: witnesses, Quorum: quorumOf(v, len(witnesses)), ExtensionMs: TimingOf(v).extensionMS()}
	}
	isBadlySpread := t.ring.isStable && !slices.Equal(wanted.Nodes, newest.Nodes)
	if isStale || isBadlySpread || !t.ring.isAsGoodAs(newest, wanted) {
		change.Add = wanted
	}
	return change
}

// isAsGoodAs reports whether a set has the wanted size and rules, and every witness is in the epoch of its assignment.
func (g *ring) isAsGoodAs(set, wanted *apiv1.WitnessSet) bool {
	for i, number := range set.Nodes {
		if place, isMember := g.places[number]; !isMember || g.ordered[place].epoch != set.Epochs[i] {
			return false
		}
	}
	return len(set.Nodes) == len(wanted.Nodes) && set.Quorum == wanted.Quorum && set.ExtensionMs == wanted.ExtensionMs
}

// changeForOlderAgent lets a node whose agent was downgraded poll its peers again. That agent confirms nothing, so the leader drops
// an older set once an extension from before the downgrade must have ended.
func (t *Tracker) changeForOlderAgent(r reporter, at time.Time) *logv1.WitnessChange {
	change, newest := &logv1.WitnessChange{Node: r.Number}, newestSet(r.Node)
	if len(r.WitnessSets) > 1 {
		if at.Sub(r.olderAgentSince) < milliseconds(r.WitnessSets[0].ExtensionMs) {
			return change
		}
		change.Confirmed = newest.Version
	}
	if hasWitnesses(newest) {
		change.Add = &apiv1.WitnessSet{PollsPeers: true}
	}
	return change
}
