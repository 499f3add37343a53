package control

import (
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// keepOf is what a job has of its last attempt, which has ended and keeps nodes for the next; nil if it has nothing.
func keepOf(v *fsm.View, j *apiv1.Job) *sched.Keep {
	if j == nil || j.Status.Attempt == 0 {
		return nil
	}
	a := v.Attempt(j.Id, j.Status.Attempt)
	if a.GetKeepUntil() == nil {
		return nil
	}
	k := &sched.Keep{Partition: j.Status.Partition, Until: millis(a.KeepUntil), Proven: !j.Spec.AutomaticRecovery}
	if tally.Holds(j) {
		k.Counted = useOf(tally.UseOf(a))
	}
	inPlace := map[uint32]bool{}
	for _, g := range a.Placement.GetGroups() {
		k.Groups = append(k.Groups, groupOf(g, nil))
		for _, n := range g.Nodes {
			inPlace[n] = true
		}
	}
	k.Spares = keptGroups(a, inPlace)
	for _, l := range a.Kept {
		if inPlace[l.Node] {
			k.Kept = append(k.Kept, sched.NodeID(l.Node))
		}
	}
	for _, n := range a.Unaccounted {
		k.Ending = append(k.Ending, sched.NodeID(n))
	}
	if n := v.NodeByName(a.FaultNode); a.FaultNode != "" && n != nil {
		k.Fault = sched.NodeID(n.Number)
	}
	return k
}

// keptGroups are the nodes that an attempt has without running there, besides some; each is a group.
func keptGroups(a *apiv1.Attempt, besides map[uint32]bool) []sched.Group {
	var groups []sched.Group
	for _, l := range a.Kept {
		if !besides[l.Node] {
			groups = append(groups, sched.Group{
				Nodes: []sched.NodeID{sched.NodeID(l.Node)}, CPUs: l.CpuMask, GPUs: l.GpuMask, MemoryMB: l.MemoryMb, Gres: shares(l.Gres)})
		}
	}
	return groups
}
