package sched

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/proto/fabric"
)

var oneFabric = &fabric.Rules{OneFabric: true}

func blockSizes(sizes ...uint32) *fabric.Rules {
	rules := &fabric.Rules{BlockSizes: sizes, BlockOrder: map[string]int{}}
	for i, name := range twinBlocks {
		rules.BlockOrder[name] = i
	}
	return rules
}

// zoned is a cluster of nodes with 8 GPUs. Each size makes one fabric, which is also a block.
func zoned(rules *fabric.Rules, sizes ...int) *View {
	v, part := NewView(), Partition{Name: "gpu", Network: rules}
	for zone, size := range sizes {
		for range size {
			id := NodeID(len(part.Nodes) + 1)
			v.SetNode(Node{
				ID: id, Name: fmt.Sprintf("n%d", id), Epoch: 1, CPUs: 64, MemoryMB: 1 << 19, GPUs: slices.Repeat([]string{"h100"}, 8),
				Switches: []string{fmt.Sprint("top", zone)}, Block: twinBlocks[zone],
			})
			part.Nodes = append(part.Nodes, id)
		}
	}
	v.SetPartitions([]Partition{part})
	return v
}

// runOn starts a job on exactly these nodes.
func runOn(v *View, id JobID, end Time, nodes ...NodeID) []Group {
	groups := []Group{{Nodes: nodes, Tasks: 1, CPUs: upTo(1), GPUs: upTo(8)}}
	start(v, Placement{Job: id, Groups: groups}, end)
	return groups
}

// restarting returns a job that ran on some groups and spares, after some of their nodes have gone down.
func restarting(v *View, j Job, groups, spares []Group, dead ...NodeID) Job {
	j.Attempt, j.Ahead = 2, true
	j.Keep = &Keep{Partition: "gpu", Groups: groups, Spares: spares, Until: 300_000, Elastic: j.Request.Elastic}
	for _, id := range slices.Concat(flat(groups), flat(spares)) {
		if n := v.nodes[id].Node; slices.Contains(dead, id) {
			n.State = NodeDown
			v.SetNode(n)
			j.Keep.Ending = append(j.Keep.Ending, id)
		} else {
			j.Keep.Kept = append(j.Keep.Kept, id)
		}
	}
	return j
}

func nodesOfOnly(d *Decisions) []NodeID {
	if len(d.Placements) != 1 {
		return nil
	}
	return flat(d.Placements[0].Groups)
}

func TestAJobWaitsForOneFabricOnlyWhereTheRuleCoversIt(t *testing.T) {
	optional := &fabric.Rules{OneFabric: true, OnlyWithSwitches: true}
	for name, c := range map[string]struct {
		rules    *fabric.Rules
		switches uint32
		waits    bool
	}{
		"no rule":                            {},
		"always":                             {rules: oneFabric, waits: true},
		"optional":                           {rules: optional},
		"optional, after the switches' wait": {rules: optional, switches: 1, waits: true},
	} {
		v := zoned(c.rules, 2, 2)
		runOn(v, 8, 50_000, 2)
		runOn(v, 9, 40_000, 4)
		j := gang(1, 2, 8, 60)
		j.Request.Switches, j.Request.SwitchesUntil = c.switches, 1
		v.SetJob(j)
		d := v.Plan(1000, DefaultLimits())
		if !c.waits {
			if got := nodesOfOnly(d); !slices.Equal(got, []NodeID{1, 3}) {
				t.Errorf("%s: placed on %v: %v", name, got, d.Reason(1))
			}
			continue
		}
		if len(d.Placements) > 0 || len(d.Reservations) != 1 || !slices.Equal(slices.Sorted(slices.Values(d.Reservations[0].Nodes)), []NodeID{3, 4}) {
			t.Errorf("%s: placed %v, reserved %v", name, d.Placements, d.Reservations)
		}
		for _, part := range []string{"within one fabric (one_fabric)", "2 are free now, but the network's rule allows at most 1 of them together"} {
			if why := d.Reason(1).Sentence; !strings.Contains(why, part) {
				t.Errorf("%s: %q lacks %q", name, why, part)
			}
		}
	}
}

func TestAJobThatCanNeverFitBlamesTheRuleOnlyIfItIsTheCause(t *testing.T) {
	for _, c := range []struct {
		request Request
		want    string
	}{
		{Request{NodesMin: 3}, "has 4 nodes that qualify, but the network's rule allows at most 2 of them together"},
		{Request{NodesMin: 2, Spares: 1}, "allows at most 2 of them together"},
		{Request{NodesMin: 2, Include: []string{"n1", "n3"}}, "asks for nodes that are not within one fabric"},
		{Request{NodesMin: 2, GPUsPerNode: 9}, "the largest node in partition gpu has 8"},
	} {
		why := zoned(oneFabric, 2, 2).Impossible(Job{Partitions: []string{"gpu"}, Request: c.request}, nil)
		if why.Code != BadConstraints || !strings.Contains(why.Sentence, c.want) {
			t.Errorf("%+v: %v, want %q", c.request, why, c.want)
		}
	}
}

func TestAJobTakesTheDomainThatServesItBest(t *testing.T) {
	for name, c := range map[string]struct {
		rules   *fabric.Rules
		request Request
		want    []NodeID
	}{
		"the smallest":             {oneFabric, Request{NodesMin: 2}, []NodeID{1, 2}},
		"with a place for spares":  {oneFabric, Request{NodesMin: 2, Spares: 1}, []NodeID{3, 4}},
		"the most nodes":           {oneFabric, Request{NodesMin: 2, NodesMax: 6}, []NodeID{3, 4, 5, 6}},
		"a range by its lower end": {blockSizes(2), Request{NodesMin: 2, NodesMax: 6}, []NodeID{3, 4, 5, 6}},
		"elastic by its upper end": {blockSizes(2), Request{NodesMin: 2, NodesMax: 6, Elastic: true}, []NodeID{1, 2, 3, 4, 5, 6}},
		"segments in any blocks":   {blockSizes(6), Request{NodesMin: 6, Segment: 2}, []NodeID{1, 2, 3, 4, 5, 6}},
	} {
		v, j := zoned(c.rules, 2, 4), gang(1, 0, 8, 60)
		j.Request = c.request
		v.SetJob(j)
		if d := v.Plan(0, DefaultLimits()); !slices.Equal(nodesOfOnly(d), c.want) {
			t.Errorf("%s: placed on %v, want %v: %v", name, nodesOfOnly(d), c.want, d.Reason(1))
		}
	}
}

func TestVictimsAreChosenInOneFabric(t *testing.T) {
	v := zoned(oneFabric, 2, 2)
	for id, started := range map[NodeID]Time{1: 900_000, 2: 0, 3: 800_000, 4: 700_000} { // The cheapest two are in different fabrics.
		groups := runOn(v, JobID(10+id), Never, id)
		v.SetClaim(Claim{Job: JobID(10 + id), End: Never, Groups: groups, Yields: &Yield{Kinds: []string{"low"}, Started: started, SavedAt: started}})
	}
	j := gang(1, 2, 8, 60)
	j.Preempts, j.PreemptS = []string{"low"}, 1<<40
	v.SetJob(j)
	d := v.Plan(1_000_000, DefaultLimits())
	if len(d.Preemptions) != 1 || !slices.Equal(slices.Sorted(slices.Values(d.Preemptions[0].Victims)), []JobID{13, 14}) {
		t.Errorf("preemptions %+v", d.Preemptions)
	}
}

func TestARestartMovesOnlyIfItsNodesCannotBeCompleted(t *testing.T) {
	for name, c := range map[string]struct {
		rules      *fabric.Rules
		sizes      []int
		request    Request
		on, busy   []NodeID
		want       []NodeID
		isReleased bool
	}{
		"no rule":               {nil, []int{2, 2}, Request{NodesMin: 2}, []NodeID{1, 2}, nil, []NodeID{1, 3}, false},
		"a node in its fabric":  {oneFabric, []int{3, 2}, Request{NodesMin: 2}, []NodeID{1, 2}, nil, []NodeID{1, 3}, false},
		"another fabric":        {oneFabric, []int{2, 2}, Request{NodesMin: 2}, []NodeID{1, 2}, nil, []NodeID{3, 4}, false},
		"no fabric":             {oneFabric, []int{2, 2}, Request{NodesMin: 2}, []NodeID{1, 2}, []NodeID{4}, nil, false},
		"elastic goes on":       {oneFabric, []int{2, 2}, Request{NodesMin: 1, NodesMax: 2, Elastic: true}, []NodeID{1, 2}, nil, []NodeID{1}, false},
		"one block of two":      {blockSizes(2), []int{2, 2, 1, 2}, Request{NodesMin: 4}, []NodeID{1, 2, 3, 4}, nil, []NodeID{6, 7, 3, 4}, false},
		"one segment of two":    {blockSizes(2), []int{2, 2, 2}, Request{NodesMin: 4, Segment: 2}, []NodeID{1, 2, 3, 4}, nil, []NodeID{3, 4, 5, 6}, false},
		"older than the rule":   {oneFabric, []int{2, 3}, Request{NodesMin: 3}, []NodeID{1, 2, 3}, nil, []NodeID{4, 5, 3}, false},
		"older, with no fabric": {oneFabric, []int{2, 3}, Request{NodesMin: 3}, []NodeID{1, 2, 3}, []NodeID{5}, nil, true},
	} {
		v, j := zoned(c.rules, c.sizes...), gang(1, 0, 8, 3600)
		j.Request, j.Request.GPUsPerNode = c.request, 8
		runOn(v, 9, Never, c.busy...)
		v.SetJob(restarting(v, j, runOn(v, 1, 3_600_000, c.on...), nil, 2))
		d := v.Plan(1000, DefaultLimits())
		if got := nodesOfOnly(d); !slices.Equal(got, c.want) || (len(d.Releases) > 0) != c.isReleased {
			t.Errorf("%s: placed on %v, want %v; releases %v: %v", name, got, c.want, d.Releases, d.Reason(1))
		}
	}
}

func TestNoOtherJobTakesTheFabricToWhichAJobMoves(t *testing.T) {
	v := zoned(oneFabric, 2, 2)
	j := restarting(v, gang(1, 2, 8, 3600), runOn(v, 1, 3_600_000, 1, 2), nil, 2)
	j.Keep.Kept, j.Keep.Ending = nil, []NodeID{1, 2} // The survivor still ends its tasks.
	v.SetJob(j)
	v.SetJob(gang(2, 1, 8, 60))
	if d := v.Plan(1000, DefaultLimits()); len(d.Placements) > 0 {
		t.Errorf("placed %+v", d.Placements)
	}
}

func TestOnlyTheComponentThatLostANodeMoves(t *testing.T) {
	v, j := zoned(oneFabric, 2, 2, 2), gang(1, 0, 0, 3600)
	j.Request = Request{Components: []Request{{NodesMin: 2, GPUsPerNode: 8}, {NodesMin: 2, GPUsPerNode: 8}}}
	groups := slices.Concat(runOn(v, 1, 3_600_000, 1, 2), runOn(v, 1, 3_600_000, 3, 4))
	groups[1].Component = 1
	v.SetJob(restarting(v, j, groups, nil, 2))
	if d := v.Plan(1000, DefaultLimits()); !slices.Equal(nodesOfOnly(d), []NodeID{5, 6, 3, 4}) {
		t.Errorf("placed on %v: %v", nodesOfOnly(d), d.Reason(1))
	}
}

func TestARunningJobGetsOnlyNodesThatObeyTheRule(t *testing.T) {
	for name, c := range map[string]struct {
		rules           *fabric.Rules
		sizes           []int
		on, leave, want []NodeID
	}{
		"a slot":               {oneFabric, []int{1, 3}, []NodeID{2, 3}, []NodeID{3}, []NodeID{4}},
		"no slot elsewhere":    {oneFabric, []int{2, 2}, []NodeID{1, 2}, []NodeID{2}, nil},
		"growth":               {oneFabric, []int{3, 3}, []NodeID{1, 2}, nil, []NodeID{3}},
		"a whole block":        {blockSizes(2), []int{2, 2, 1, 2}, []NodeID{1, 2, 3, 4}, []NodeID{3, 4}, []NodeID{6, 7}},
		"no third block":       {blockSizes(2), []int{2, 2, 2}, []NodeID{1, 2, 3, 4}, []NodeID{4}, nil},
		"older than the rule":  {oneFabric, []int{2, 1, 2}, []NodeID{1, 3, 4}, []NodeID{4}, []NodeID{5}},
		"without a rule grows": {nil, []int{3, 3}, []NodeID{1, 2}, nil, []NodeID{3, 4}},
	} {
		v := zoned(c.rules, c.sizes...)
		ask := Extension{Replacement: Replacement{
			Job: gang(1, uint32(len(c.on)), 8, 3600), Partition: "gpu", Groups: runOn(v, 1, 3_600_000, c.on...), Leave: c.leave,
		}, Add: 2}
		v.SetExtensions([]Extension{ask})
		var got []NodeID
		for _, e := range v.Plan(1000, DefaultLimits()).Extended {
			got = slices.Concat(flat(e.Nodes.Groups), flat(e.Nodes.Spares))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
		if _, ok := v.Replace(&ask.Replacement); c.leave != nil && ok != (c.want != nil) {
			t.Errorf("%s: a replacement at the launch barrier: %t", name, ok)
		}
	}
}

// networkRun is one job on a random cluster of equal nodes, which loses nodes. It is judged by trying every set of nodes.
type networkRun struct {
	v     *View
	rules *fabric.Rules
	job   Job
}

func newNetworkRun(r *rand.Rand) *networkRun {
	run := &networkRun{rules: randomRules(r, []uint32{2}, []uint32{2, 4}, []uint32{2, 8}, []uint32{3}, []uint32{3, 6})}
	run.v = zoned(run.rules, 2+r.IntN(2), 2+r.IntN(2), 2+r.IntN(2), 1+r.IntN(3))
	for id := range NodeID(len(run.v.nodes)) {
		n := run.v.nodes[id+1].Node
		n.Switches = []string{map[bool]string{true: "east", false: "west"}[n.Block == "d" || n.Block == "a" || r.IntN(8) == 0]}
		run.v.SetNode(n)
	}
	run.job = gang(1, 2+r.Uint32N(4), 8, 3600)
	switch q := &run.job.Request; r.IntN(3) {
	case 0:
		q.Spares = 1
	case 1:
		q.Elastic, q.NodesMax = true, q.NodesMin+1+r.Uint32N(2)
	}
	return run
}

func (run *networkRun) broken(ids []NodeID) string {
	var nodes []Node
	for _, id := range ids {
		nodes = append(nodes, run.v.nodes[id].Node)
	}
	q := &run.job.Request
	return breaksNetwork(run.rules, q, int(max(q.NodesMin, q.NodesMax)), nodes)
}

// fits reports whether some of the nodes complete the required ones to at least a count, within the rules.
func (run *networkRun) fits(required, others []NodeID, count int) bool {
	for set := range uint(1) << len(others) {
		if bits.OnesCount(set) != max(count-len(required), 0) {
			continue
		}
		chosen := slices.Clone(required)
		for i, id := range others {
			if set>>i&1 == 1 {
				chosen = append(chosen, id)
			}
		}
		if run.broken(chosen) == "" {
			return true
		}
	}
	return false
}

func (run *networkRun) idle() (nodes []NodeID) {
	for id := range NodeID(len(run.v.nodes)) {
		if n := run.v.nodes[id+1]; n.Owners == 0 && n.State == NodeUp {
			nodes = append(nodes, id+1)
		}
	}
	return nodes
}

// plan checks that the job is placed exactly if it can be, and within the rules.
func (run *networkRun) plan(canBePlaced bool) (*Placement, error) {
	run.v.SetJob(run.job)
	d := run.v.Plan(1000, DefaultLimits())
	if canBePlaced != (len(d.Placements) == 1) {
		return nil, fmt.Errorf("it can be placed: %t, but got %+v: %v", canBePlaced, d.Placements, d.Reason(1))
	}
	if !canBePlaced {
		return nil, nil
	}
	p := &d.Placements[0]
	if why := run.broken(slices.Concat(flat(p.Groups), flat(p.Spares))); why != "" {
		return nil, fmt.Errorf("%+v has %s", p, why)
	}
	return p, nil
}

// play returns what became of the job.
func (run *networkRun) play(r *rand.Rand) (string, error) {
	runOn(run.v, 9, Never, slices.DeleteFunc(run.idle(), func(NodeID) bool { return r.IntN(6) > 0 })...)
	least := int(run.job.Request.NodesMin)
	p, err := run.plan(run.fits(nil, run.idle(), least+int(run.job.Request.Spares)))
	if p == nil {
		return "pending", err
	}
	start(run.v, Placement{Job: 1, Groups: slices.Concat(p.Groups, p.Spares)}, 3_600_000)
	nodes := flat(p.Groups)
	dead := []NodeID{nodes[r.IntN(len(nodes))], nodes[r.IntN(len(nodes))]}
	survivors := slices.DeleteFunc(nodes, func(id NodeID) bool { return slices.Contains(dead, id) })
	run.job = restarting(run.v, run.job, p.Groups, p.Spares, dead...)
	others := slices.Concat(run.idle(), flat(p.Spares))
	canStay := run.fits(survivors, others, least)
	if p, err = run.plan(run.fits(nil, slices.Concat(survivors, others), least)); p == nil {
		return "waiting", err
	}
	stays := !slices.ContainsFunc(survivors, func(id NodeID) bool { return !slices.Contains(flat(p.Groups), id) })
	if stays != canStay {
		return "", fmt.Errorf("%v can be completed: %t, but it got %+v", survivors, canStay, p)
	}
	return map[bool]string{true: "stayed", false: "moved"}[stays], nil
}

func TestAJobStartsAndRestartsExactlyWhenTheRulesAllowIt(t *testing.T) {
	outcomes := map[string]int{}
	for seed := range seedCount(2000) {
		r := seeded(seed)
		run := newNetworkRun(r)
		outcome, err := run.play(r)
		if err != nil {
			t.Fatalf("seed %d, %+v, %+v: %v\n%s", seed, run.rules, run.job.Request, err, run.v.Dump())
		}
		outcomes[outcome]++
	}
	t.Log(outcomes)
	for _, outcome := range []string{"pending", "waiting", "stayed", "moved"} {
		if outcomes[outcome] < 50 {
			t.Errorf("too few jobs are %s", outcome)
		}
	}
}
