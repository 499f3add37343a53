package sched

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/proto/fabric"
)

// twinBlocks are the configured blocks of test worlds, in their order. Nodes may also be in the block "stray", or in none.
var twinBlocks = []string{"d", "a", "c", "b", "f", "e"}

func randomRules(r *rand.Rand, sizes ...[]uint32) *fabric.Rules {
	rules := &fabric.Rules{OneFabric: r.IntN(3) > 0, OnlyWithSwitches: r.IntN(5) == 0, BlockOrder: map[string]int{}}
	if !rules.OneFabric || r.IntN(2) == 0 {
		rules.BlockSizes = sizes[r.IntN(len(sizes))]
	}
	for i, name := range twinBlocks {
		rules.BlockOrder[name] = i
	}
	return rules
}

// breaksNetwork is the meaning of the rules for a job of some size, written without fabric.Rule. It returns what is wrong.
func breaksNetwork(rules *fabric.Rules, r *Request, size int, nodes []Node) string {
	distinct := func(name func(Node) string) int {
		names := map[string]bool{}
		for _, n := range nodes {
			names[name(n)] = true
		}
		return len(names)
	}
	top := func(n Node) string { return append(slices.Clone(n.Switches), "")[0] }
	if rules.OneFabric && (!rules.OnlyWithSwitches || r.Switches > 0) && distinct(top) > 1 {
		return "several fabrics"
	}
	if len(rules.BlockSizes) == 0 || r.Segment > 0 {
		return ""
	}
	if distinct(func(n Node) string { return fmt.Sprint(n.Block == "") }) > 1 {
		return "nodes in blocks and in none"
	}
	for i, level := range rules.BlockSizes {
		groups := distinct(func(n Node) string {
			if at := slices.Index(twinBlocks, n.Block); at >= 0 {
				return fmt.Sprint(at / int(level/rules.BlockSizes[0]))
			}
			return n.Block
		})
		isNextSmaller := int(level) < size && (i+1 == len(rules.BlockSizes) || int(rules.BlockSizes[i+1]) >= size)
		if (int(level) >= size || isNextSmaller) && (groups-1)*int(level) >= size {
			return fmt.Sprintf("%d groups of size %d for %d nodes", groups, level, size)
		}
	}
	return ""
}

// obeysNetwork says which rule of the partition a layout breaks; nothing if it breaks none.
func (w *world) obeysNetwork(j Job, part *Partition, chosen []layout) string {
	if part.Network == nil {
		return ""
	}
	var nodes []Node
	for _, l := range chosen {
		nodes = append(nodes, l.node)
	}
	size := 0
	if len(part.Network.BlockSizes) > 0 {
		size = w.fewestNodes(j, *part)
	}
	return breaksNetwork(part.Network, &j.Request, size, nodes)
}

// fewestNodes returns the fewest nodes that would hold a job on the empty cluster, wherever they are.
func (w *world) fewestNodes(j Job, part Partition) int {
	key := string(appendRequest(nil, &j.Request))
	if size, known := w.sizes[key]; known {
		return size
	}
	empty := &world{nodes: map[NodeID]Node{}}
	for id, n := range w.nodes {
		empty.nodes[id] = Node{ID: id, Name: n.Name, CPUs: n.CPUs, Cores: n.Cores, MemoryMB: n.MemoryMB, GPUs: n.GPUs, Gres: n.Gres, Features: n.Features}
	}
	j.Request.Exclude, j.Request.Contiguous, j.Request.Switches, j.Request.Segment = nil, false, 0, 0
	part.Network, part.MaxNodes = nil, 1
	for int(part.MaxNodes) < len(w.nodes) && !empty.laidOut(j, &part) {
		part.MaxNodes++
	}
	w.sizes[key] = int(part.MaxNodes)
	return w.sizes[key]
}

// randomNetworkWorld is a random world of up to six nodes with rules, in which most jobs have several nodes.
func randomNetworkWorld(r *rand.Rand) *world {
	w := randomWorld(r)
	w.sizes = map[string]int{}
	part := &w.partitions[0]
	part.Network, part.MaxNodes = randomRules(r, []uint32{1, 2}, []uint32{1, 4}, []uint32{2}, []uint32{2, 4}, []uint32{2, 8}), 0
	for id, count := NodeID(len(w.nodes)+1), NodeID(4+r.IntN(3)); id <= count; id++ {
		n := w.nodes[1]
		n.ID, n.Name = id, fmt.Sprintf("n%d", 7+id)
		w.nodes[id], part.Nodes = n, append(part.Nodes, id)
	}
	for _, id := range part.Nodes {
		n := w.nodes[id]
		n.Switches = [][]string{nil, {"east", "e1"}, {"east", "e1"}, {"east", "e2"}, {"east", "e2"}, {"west"}, {"west"}}[r.IntN(7)]
		n.Block = []string{"", "stray", "d", "d", "d", "a", "a", "c", "c", "b", "f"}[r.IntN(11)]
		w.nodes[id] = n
	}
	for id := range JobID(len(w.jobs)) {
		w.jobs[id+10] = randomNetworkJob(r, id+10, len(w.nodes))
	}
	return w
}

func randomNetworkJob(r *rand.Rand, id JobID, nodes int) Job {
	j := randomJob(r, id, nodes)
	q := &j.Request
	if r.IntN(2) == 0 {
		*q = Request{NodesMin: 2 + r.Uint32N(3), Include: q.Include, Exclude: q.Exclude}
		askFor(r, q)
		q.MixedProfiles = r.IntN(4) > 0
	}
	if q.Tasks > 0 || q.GPUsTotal > 0 { // For these, fewestNodes does not know what the planner leaves out of its count.
		q.Constraint, q.Include = "", nil
	}
	q.Tasks, q.GPUsTotal = min(q.Tasks, 3), min(q.GPUsTotal, 3) // The slow search takes too long with more.
	if q.Tasks > 0 {
		q.GPUsTotal = 0
	}
	return j
}

// As TestPlanAgreesWithASlowSearch, under hard rules of the network. Backfill reservations obey them too.
func TestPlanAgreesWithASlowSearchUnderNetworkRules(t *testing.T) {
	for _, stream := range streams() {
		c := slowSearchCheck{hasNetworkRules: true}
		for seed := range seedCount(250) {
			if err := c.run(seededIn(stream, seed)); err != nil {
				t.Fatalf("stream %d, seed %d: %v", stream, seed, err)
			}
		}
		t.Logf("stream %d: %+v", stream, c)
		if c.placed < 300 || c.refused < 300 || c.backfilled < 5 || c.replanned < 50 {
			t.Fatal("the random worlds do not reach the cases that they are made for")
		}
	}
}

// checkReservedNetwork checks the nodes of backfill reservations.
func (w *world) checkReservedNetwork(reservations []Reservation) error {
	for _, reserved := range reservations {
		var chosen []layout
		for _, id := range reserved.Nodes {
			chosen = append(chosen, layout{node: w.nodes[id]})
		}
		if why := w.obeysNetwork(w.jobs[reserved.Job], &w.partitions[0], chosen); why != "" {
			return fmt.Errorf("reservation %+v: %s", reserved, why)
		}
	}
	return nil
}
