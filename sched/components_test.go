package sched

import (
	"slices"
	"testing"
)

// splits tries every way to give the nodes of a world to the components of a job.
func (w *world) splits(j Job, part *Partition) bool {
	nodes := part.Nodes
	sets := make([][]NodeID, len(j.Request.Components))
	var try func(i int) bool
	try = func(i int) bool {
		if i < len(nodes) {
			if try(i + 1) {
				return true
			}
			for k := range sets {
				sets[k] = append(sets[k], nodes[i])
				found := try(i + 1)
				if sets[k] = sets[k][:len(sets[k])-1]; found {
					return true
				}
			}
			return false
		}
		for k, r := range j.Request.Components {
			one := j
			one.Request = r
			only := *part
			only.Nodes = sets[k]
			if !w.possible(one, &only) {
				return false
			}
		}
		return true
	}
	return try(0)
}

// All components are placed or none, each as it asks, on nodes of its own, and whenever a slow search finds a way.
func TestComponentsArePlacedTogether(t *testing.T) {
	placed, refused := 0, 0
	for seed := range seedCount(1500) {
		r := seeded(seed)
		w := randomWorld(r)
		part := &w.partitions[0]
		part.MaxNodes = 0
		j := randomJob(r, 7, len(w.nodes))
		j.Request = Request{}
		for range 2 + r.IntN(2) {
			c := randomJob(r, 7, len(w.nodes)).Request
			c.Contiguous = false
			j.Request.Components = append(j.Request.Components, c)
		}
		if slices.ContainsFunc(j.Request.Components, func(c Request) bool { return contradicts(Job{Request: c}, part) }) {
			continue
		}
		w.jobs = map[JobID]Job{7: j}
		d := w.view(r).Plan(1_000_000, DefaultLimits())
		if len(d.Placements) == 0 {
			if w.splits(j, part) {
				t.Fatalf("seed %d: %+v was not placed (%v) but could be", seed, j.Request.Components, d.Reason(7))
			}
			refused++
			continue
		}
		placed++
		p := d.Placements[0]
		last, seen := uint32(0), map[NodeID]bool{}
		for k, c := range j.Request.Components {
			own := Placement{Job: 7, Partition: "p"}
			for _, g := range p.Groups {
				if g.Component < last {
					t.Fatalf("seed %d: component %d after %d", seed, g.Component, last)
				}
				if g.Component == uint32(k) {
					own.Groups = append(own.Groups, g)
				}
			}
			for _, id := range flat(own.Groups) {
				if seen[id] {
					t.Fatalf("seed %d: node %d is in two components", seed, id)
				}
				seen[id] = true
				own.Epochs = append(own.Epochs, w.nodes[id].Epoch)
			}
			one := j
			one.Request = c
			w.jobs[7] = one
			if err := w.apply(own, 0); err != nil {
				t.Fatalf("seed %d: component %d of %+v: %v", seed, k, p.Groups, err)
			}
		}
	}
	t.Logf("%d placed, %d refused", placed, refused)
	if placed < 35 || refused < 300 {
		t.Fatal("the random worlds do not reach what they are for")
	}
}
