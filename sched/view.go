package sched

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/wiring"
)

// View is what the planner knows: nodes, partitions, pending jobs and running jobs. It is fed by changes and belongs to
// one goroutine.
type View struct {
	inventory
	windows   []Window
	nodePools []Pool
	claims    map[JobID]*Claim
	// exclusiveUsers counts the claims and pending jobs with an ExclusiveUser.
	exclusiveUsers int

	jobs    map[JobID]*job
	classes map[string]*class
	// keeping has the restarting jobs: those that keep nodes of their last attempt.
	keeping map[JobID]*job
	timed   timedQueue
	loose   looseJobs

	// What the parts of the planner remember between passes.
	order      orderState
	backfill   backfillState
	quotas     quotaTable
	preemption preemptionState
	boots      bootState
	swaps      swapState
	demands    demandCache
	scratch    scratch

	// at is the time of the last pass.
	at Time
	// touched has the nodes that changed since the last pass.
	touched []*node
	// stale is set if the index must be rebuilt, because nodes or partitions were added, removed or reconfigured.
	stale bool
	dirty bool
	// extensions are for the next pass only.
	extensions []Extension
}

// inventory is the nodes and partitions. It answers what a request could get of them if nothing ran; see feasible.go.
type inventory struct {
	nodes      map[NodeID]*node
	names      map[string]*node
	partitions map[string]*partition
	idx        *index
}

// node is a machine with what the index keeps of it.
type node struct {
	Node
	slot    int
	kind    int
	suspect bool
	// allocations has what claims own here, by (end, job).
	allocations []allocation
	// byType has the GPUs of each type.
	byType map[string]Mask
	all    Mask
	// usable is the kind that it is without its unusable devices.
	usable int
	// units are those of each pool of the index.
	units []Mask
	// touched since the last pass.
	touched bool
	// pool is its node pool; nil if it is in none.
	pool *nodePool
}

// allocation is what one claim owns on one node.
type allocation struct {
	job    JobID
	end    Time
	cpus   Mask
	gpus   Mask
	gres   []GresShare
	owned  amount
	tenant *tenant
	// suspendable is set if the job is preempted by suspension.
	suspendable bool
}

// NewView returns an empty view.
func NewView() *View {
	return &View{
		inventory:  inventory{nodes: map[NodeID]*node{}, names: map[string]*node{}, partitions: map[string]*partition{}},
		claims:     map[JobID]*Claim{},
		jobs:       map[JobID]*job{},
		classes:    map[string]*class{},
		keeping:    map[JobID]*job{},
		swaps:      swapState{},
		quotas:     quotaTable{byName: map[string]*quota{}, running: map[string]*usageList{}},
		preemption: preemptionState{notices: map[JobID]preemptionNotice{}},
		demands:    demandCache{byKey: map[demandKey]*demand{}},
		stale:      true,
	}
}

// Dirty tells whether anything that matters for a decision changed since the last Plan. Shown reasons do not matter.
func (v *View) Dirty() bool { return v.dirty }

// SetNode adds or replaces a node.
func (v *View) SetNode(n Node) {
	old := v.nodes[n.ID]
	if old == nil {
		old = &node{}
		v.nodes[n.ID] = old
		v.stale = true
		// Claims may have come before the node.
		for _, c := range v.claims {
			counts := v.preemption.noteClaim(*c, v.at)
			old.addClaim(n.ID, &counts)
		}
	} else if sameNode(&old.Node, &n) {
		return
	}
	if old.Name != n.Name || v.names[n.Name] != old || old.Power.Pool != n.Power.Pool || !sameDevices(&old.Node, &n) {
		if v.names[old.Name] == old {
			delete(v.names, old.Name)
		}
		v.names[n.Name] = old
		v.stale = true
		old.byType, old.all = gpuTypes(n.GPUs)
	}
	moved := old.State != n.State || old.Power.State != n.Power.State
	v.backfill.improved = v.backfill.improved || moved || n.Owners < old.Owners || old.Suspect != n.Suspect
	old.Node = n
	v.touch(old)
	v.dirty = true
	if v.stale {
		return
	}
	wasUp := v.idx.up.has(old.slot)
	v.idx.refresh(old)
	if moved {
		v.idx.generation++
	}
	if wasUp == v.idx.up.has(old.slot) {
		return
	}
	change := 1
	if wasUp {
		change = -1
	}
	for _, p := range v.partitions {
		if p.slots.has(old.slot) {
			p.upN[old.usable] += change
		}
	}
}

// touch notes that the free capacity of a node changed.
func (v *View) touch(n *node) {
	if !n.touched {
		n.touched = true
		v.touched = append(v.touched, n)
	}
	if !v.stale {
		v.demands.noteChange(v.idx, n.slot)
	}
}

func (v *View) clearTouched() {
	for _, n := range v.touched {
		n.touched = false
	}
	v.touched = v.touched[:0]
}

func sameNode(a, b *Node) bool {
	return a.Name == b.Name && a.Epoch == b.Epoch && a.State == b.State && a.Reason == b.Reason && a.Suspect == b.Suspect &&
		a.AgentAway == b.AgentAway && a.Untested == b.Untested && a.Power == b.Power &&
		a.UsedMemoryMB == b.UsedMemoryMB && a.Owners == b.Owners && a.Faults == b.Faults && a.UsedCPUs.Equal(b.UsedCPUs) &&
		a.LentCPUs.Equal(b.LentCPUs) && a.UsedGPUs.Equal(b.UsedGPUs) && sameShares(a.UsedGres, b.UsedGres) && sameDevices(a, b)
}

// sameDevices compares what two nodes have, and which of it can be used.
func sameDevices(a, b *Node) bool {
	return a.CPUs == b.CPUs && a.Cores == b.Cores && a.Sockets == b.Sockets && a.MemoryMB == b.MemoryMB && slices.Equal(a.GPUs, b.GPUs) && a.UnusableCPUs.Equal(b.UnusableCPUs) &&
		a.UnusableGPUs.Equal(b.UnusableGPUs) && a.Degraded == b.Degraded && a.DegradedGPUs.Equal(b.DegradedGPUs) && slices.Equal(a.Gres, b.Gres) &&
		sameWiring(a.Wiring, b.Wiring) && slices.EqualFunc(a.NearCPUs, b.NearCPUs, Mask.Equal) && samePlace(a, b)
}

func sameWiring(a, b wiring.Topology) bool {
	if len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) {
		return true
	}
	return slices.EqualFunc(a, b, func(x, y wiring.Device) bool {
		return x.NUMA == y.NUMA && x.Board == y.Board && slices.Equal(x.Links, y.Links) && slices.Equal(x.Paths, y.Paths)
	})
}

func gpuTypes(gpus []string) (map[string]Mask, Mask) {
	byType, all := map[string]Mask{}, make(Mask, (len(gpus)+63)/64)
	for i, t := range gpus {
		if t == "" {
			continue
		}
		if byType[t] == nil {
			byType[t] = make(Mask, len(all))
		}
		byType[t][i>>6] |= 1 << (i & 63)
		all[i>>6] |= 1 << (i & 63)
	}
	return byType, all
}

// RemoveNode forgets a node.
func (v *View) RemoveNode(id NodeID) {
	if n := v.nodes[id]; n != nil {
		delete(v.nodes, id)
		if v.names[n.Name] == n {
			delete(v.names, n.Name)
		}
		v.stale, v.dirty = true, true
	}
}

// SetSuspect marks a node as silent: nothing new is placed there, but it still counts as part of the cluster.
func (v *View) SetSuspect(id NodeID, suspect bool) {
	if n := v.nodes[id]; n != nil && n.suspect != suspect {
		n.suspect, v.backfill.improved = suspect, true
		v.dirty = true
		if !v.stale {
			v.idx.refresh(n)
		}
	}
}

// SetPartitions replaces all partitions.
func (v *View) SetPartitions(all []Partition) {
	if len(all) == len(v.partitions) && !slices.ContainsFunc(all, func(p Partition) bool {
		old := v.partitions[p.Name]
		return old == nil || !samePartition(&old.Partition, &p)
	}) {
		return
	}
	tiers := map[string]uint32{}
	for name, p := range v.partitions {
		tiers[name] = p.Tier
	}
	clear(v.partitions)
	retier := false
	for _, p := range all {
		v.partitions[p.Name] = &partition{Partition: p}
		old, known := tiers[p.Name]
		retier = retier || !known || old != p.Tier
	}
	if retier {
		for _, c := range v.classes {
			c.tier = v.tierOf(c.partitions)
		}
	}
	v.stale, v.dirty = true, true
}

func samePartition(a, b *Partition) bool {
	return a.Name == b.Name && a.Tier == b.Tier && a.Down == b.Down && a.Exclusive == b.Exclusive && a.MaxNodes == b.MaxNodes &&
		a.MaxCPUsPerNode == b.MaxCPUsPerNode && a.MaxCPUsPerSocket == b.MaxCPUsPerSocket && a.Network == b.Network &&
		a.MaxTimeS == b.MaxTimeS && a.DefaultMemoryPerCPUMB == b.DefaultMemoryPerCPUMB && slices.Equal(a.Nodes, b.Nodes)
}

func (v *View) tierOf(partitions []string) uint32 {
	tier := uint32(0)
	for _, name := range partitions {
		if p := v.partitions[name]; p != nil {
			tier = max(tier, p.Tier)
		}
	}
	return tier
}

// SetClaim records what a job's attempt owns; it replaces what was known of the job.
func (v *View) SetClaim(c Claim) {
	if old := v.claims[c.Job]; old != nil {
		if old.End == c.End && *old.tenant() == *c.tenant() && sameYield(old.Yields, c.Yields) && slices.EqualFunc(old.Groups, c.Groups, sameGroup) &&
			old.Use == c.Use && slices.Equal(old.Draws, c.Draws) {
			return
		}
		v.release(old)
		v.backfill.improved = true
	}
	v.claims[c.Job] = &c
	v.quotas.addClaim(&c)
	v.exclusiveUsers += boolInt(c.ExclusiveUser != "")
	counts, tenant := v.preemption.noteClaim(c, v.at), c.tenant()
	for _, g := range c.Groups {
		for _, id := range g.Nodes {
			if n := v.nodes[id]; n != nil {
				n.insert(allocationOf(&counts, &g, tenant))
				v.touch(n)
			}
		}
	}
	v.dirty = true
}

func sameYield(a, b *Yield) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.From == b.From && a.GraceS == b.GraceS && a.SavedAt == b.SavedAt && a.Cancelled == b.Cancelled && a.Started == b.Started && a.For == b.For &&
		a.Suspends == b.Suspends && a.Suspended == b.Suspended && slices.Equal(a.Kinds, b.Kinds) && slices.Equal(a.Loans, b.Loans) && a.Within == b.Within &&
		a.Rank == b.Rank
}

func sameGroup(a, b Group) bool {
	return a.Component == b.Component && a.MemoryMB == b.MemoryMB && a.Tasks == b.Tasks && slices.Equal(a.Nodes, b.Nodes) && a.CPUs.Equal(b.CPUs) && a.GPUs.Equal(b.GPUs) &&
		sameShares(a.Gres, b.Gres)
}

// RemoveClaim forgets what a job's attempt owned.
func (v *View) RemoveClaim(id JobID) {
	if c := v.claims[id]; c != nil {
		v.release(c)
		v.backfill.improved = true
		delete(v.claims, id)
		delete(v.preemption.notices, id)
		v.dirty = true
	}
}

func (v *View) release(c *Claim) {
	v.quotas.removeClaim(c)
	v.exclusiveUsers -= boolInt(c.ExclusiveUser != "")
	for _, g := range c.Groups {
		for _, id := range g.Nodes {
			if n := v.nodes[id]; n != nil {
				v.touch(n)
				n.allocations = slices.DeleteFunc(n.allocations, func(h allocation) bool { return h.job == c.Job })
			}
		}
	}
}

func (c *Claim) tenant() *tenant { return &tenant{c.Window, c.Partition, c.ExclusiveUser} }

func allocationOf(c *Claim, g *Group, t *tenant) allocation {
	return allocation{tenant: t, job: c.Job, end: c.End, cpus: g.CPUs, gpus: g.GPUs, gres: g.Gres, suspendable: c.Yields != nil && c.Yields.Suspends,
		owned: amount{cpus: uint32(g.CPUs.Count()), gpus: uint32(g.GPUs.Count()), memory: g.MemoryMB}}
}

// addClaim takes in a claim that was known before the node.
func (n *node) addClaim(id NodeID, c *Claim) {
	for _, g := range c.Groups {
		if slices.Contains(g.Nodes, id) {
			n.insert(allocationOf(c, &g, c.tenant()))
		}
	}
}

func (n *node) insert(h allocation) {
	i, _ := slices.BinarySearchFunc(n.allocations, h, func(a, b allocation) int { return cmp.Or(cmp.Compare(a.end, b.end), cmp.Compare(a.job, b.job)) })
	n.allocations = slices.Insert(n.allocations, i, h)
}

// Dump renders the view in a canonical form: two views that would decide alike give the same text.
func (v *View) Dump() string {
	var b strings.Builder
	for _, id := range slices.Sorted(maps.Keys(v.nodes)) {
		n := v.nodes[id]
		fmt.Fprintf(&b, "node %+v suspect=%v", canonical(n.Node), n.suspect)
		for _, a := range n.allocations {
			tenant := *a.tenant
			a.tenant = nil
			fmt.Fprintf(&b, " holds=%+v%+v", a, tenant)
		}
		b.WriteByte('\n')
	}
	for _, name := range slices.Sorted(maps.Keys(v.partitions)) {
		fmt.Fprintf(&b, "partition %+v\n", v.partitions[name].Partition)
	}
	for _, id := range slices.Sorted(maps.Keys(v.jobs)) {
		j := v.jobs[id].export()
		if keep := j.Keep; keep != nil {
			j.Keep = nil
			fmt.Fprintf(&b, "keep %+v ", *keep)
		}
		fmt.Fprintf(&b, "job %+v\n", j)
	}
	for _, id := range slices.Sorted(maps.Keys(v.claims)) {
		c := *v.claims[id]
		if c.Yields != nil {
			fmt.Fprintf(&b, "yields %+v ", *c.Yields)
			c.Yields = nil
		}
		fmt.Fprintf(&b, "allocation %+v\n", c)
	}
	for _, name := range slices.Sorted(maps.Keys(v.quotas.byName)) {
		fmt.Fprintf(&b, "quota %+v\n", v.quotas.byName[name].Quota)
	}
	for _, w := range v.windows {
		fmt.Fprintf(&b, "window %+v\n", w)
	}
	for _, p := range v.nodePools {
		fmt.Fprintf(&b, "pool %+v\n", p)
	}
	return b.String()
}

// canonical cuts zero words off the masks.
func canonical(n Node) Node {
	n.UsedCPUs, n.UsedGPUs, n.LentCPUs = n.UsedCPUs.trimmed(), n.UsedGPUs.trimmed(), n.LentCPUs.trimmed()
	n.UnusableCPUs, n.UnusableGPUs, n.DegradedGPUs = n.UnusableCPUs.trimmed(), n.UnusableGPUs.trimmed(), n.DegradedGPUs.trimmed()
	return n
}
