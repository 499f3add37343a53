package tally

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Use.Nodes counts a node once for each job on it. Each sum therefore also knows how many of those are repeats. Only a node that
// has several jobs costs more than a look-up.

// tenant is the jobs of one subject on a node.
type tenant struct {
	Subject
	jobs int
}

// nodeSet is where an attempt is. Its parts are those of a stored record, and never change.
type nodeSet struct {
	placement *apiv1.Placement
	spares    []*apiv1.Leftover
}

func nodeSetOf(a *apiv1.Attempt) nodeSet {
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_PREPARING && a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return nodeSet{placement: a.Placement}
	}
	return nodeSet{a.Placement, a.Kept}
}

// isSame takes a time that does not depend on the size of the placement.
func (s nodeSet) isSame(o nodeSet) bool {
	return s.placement == o.placement && slices.Equal(s.spares, o.spares)
}

// all yields the nodes that UseOf counts.
func (s nodeSet) all(yield func(node uint32) bool) {
	for _, g := range s.placement.GetGroups() {
		for _, node := range g.Nodes {
			if !yield(node) {
				return
			}
		}
	}
	for _, spare := range s.spares {
		if !yield(spare.Node) {
			return
		}
	}
}

// DistinctNodes returns how many nodes the jobs of a sum have, counting a shared node once.
func (s *Sums) DistinctNodes(key Key) uint64 {
	found := s.get(key)
	return found.Nodes - uint64(found.repeats)
}

// moveIn records that a job has its nodes.
func (t *Tally) moveIn(h hold) {
	if h.Subject.isInNoSum() {
		return
	}
	for node := range h.nodes.all {
		t.countRepeats(node, h.Subject, 1)
		tenants := t.tenants[node]
		if i := indexOf(tenants, h.Subject); i >= 0 {
			tenants[i].jobs++
		} else {
			t.tenants[node] = append(tenants, tenant{h.Subject, 1})
		}
	}
}

// moveOut undoes moveIn.
func (t *Tally) moveOut(h hold) {
	if h.Subject.isInNoSum() {
		return
	}
	for node := range h.nodes.all {
		tenants := t.tenants[node]
		i := indexOf(tenants, h.Subject)
		tenants[i].jobs--
		if tenants[i].jobs == 0 {
			t.tenants[node] = slices.Delete(tenants, i, i+1)
		}
		t.countRepeats(node, h.Subject, -1)
	}
}

func (sub Subject) isInNoSum() bool {
	return sub.Account == "" && sub.Qos == "" && sub.PartitionQos == ""
}

func indexOf(tenants []tenant, sub Subject) int {
	return slices.IndexFunc(tenants, func(other tenant) bool { return other.Subject == sub })
}

// countRepeats changes the repeats of those sums of a subject that have the node through another job.
func (t *Tally) countRepeats(node uint32, sub Subject, change int64) {
	if len(t.tenants[node]) == 0 {
		return
	}
	for key := range t.Keys(sub) {
		if t.jobsOn(node, key) > 0 {
			changed := t.get(key)
			changed.repeats += change
			t.put(changed)
		}
	}
}

// jobsOn returns how many jobs of a sum are on a node.
func (t *Tally) jobsOn(node uint32, key Key) (jobs int) {
	for _, other := range t.tenants[node] {
		for its := range t.Keys(other.Subject) {
			if its == key {
				jobs += other.jobs
			}
		}
	}
	return jobs
}

// NodeCounts are numbers of distinct nodes, seen from one job of a sum.
type NodeCounts struct {
	// OfOthers are the nodes of the sum's other jobs. Own are those that the job adds to them now, and Next those that it would add.
	OfOthers, Own, Next uint64
}

// CountNodes says what a sum would have if a job's attempt were replaced by another.
func (t *Tally) CountNodes(key Key, job uint32, next *apiv1.Attempt) NodeCounts {
	var counts NodeCounts
	own := map[uint32]int{}
	if held := t.held[job]; slices.Contains(slices.Collect(t.Keys(held.Subject)), key) {
		for node := range held.nodes.all {
			own[node]++
			if own[node] == t.jobsOn(node, key) {
				counts.Own++
			}
		}
	}
	counts.OfOthers = t.DistinctNodes(key) - counts.Own
	for _, node := range slices.Compact(slices.Sorted(nodeSetOf(next).all)) {
		if t.jobsOn(node, key) == own[node] {
			counts.Next++
		}
	}
	return counts
}
