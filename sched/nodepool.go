package sched

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// Pool is a set of nodes whose machines exist only on request.
type Pool struct {
	Name string
	// MaxNodes bounds the nodes that are not powered down; 0 means no bound.
	MaxNodes uint32
	// BootTimeS is the time in seconds within which a requested node is up.
	BootTimeS uint32
	// RetryAt is the end of the back-off after a failed request; 0 if there is none. Failure says what failed.
	RetryAt Time
	Failure string
}

// PowerState says whether the machine of a node exists.
type PowerState uint8

// Power states. A node outside any pool is always PowerUp.
const (
	// PowerUp means that the machine has joined.
	PowerUp PowerState = iota
	// PowerStarting means that a machine was requested and has not joined.
	PowerStarting
	// PowerDown means that there is no machine.
	PowerDown
	// PowerStopping means that the machine is being released.
	PowerStopping
)

// Power is the state of a node within its pool. A node that is not PowerUp has the NodeState that it will have once it
// is up.
type Power struct {
	// Pool is the pool's name; empty if the node is in none.
	Pool  string
	State PowerState
	// Since is when the state began.
	Since Time
	// Request is the number of the last request for the node; later requests have higher numbers. Job is the job for
	// which that request was made, or 0.
	Request uint64
	Job     JobID
	// Failed is set if the node was released because its request failed.
	Failed bool
}

// SetPools replaces all node pools.
func (v *View) SetPools(all []Pool) {
	if slices.Equal(v.nodePools, all) {
		return
	}
	v.nodePools = slices.Clone(all)
	v.stale, v.dirty, v.backfill.improved = true, true, true
}

// nextPoolChange returns when time alone outdates the index: a back-off ends, or a node has been stopping for too long.
// It returns Never if there is no such time. x may be nil.
func (x *index) nextPoolChange() Time {
	next := Never
	if x == nil {
		return next
	}
	for _, p := range x.nodePools {
		if p.backsOff {
			next = min(next, p.RetryAt)
		}
		p.returning.each(func(slot int) bool {
			next = min(next, p.stuckAt(x.nodes[slot]))
			return true
		})
	}
	return next
}

// nodePool is a Pool with its nodes as slots.
type nodePool struct {
	Pool
	// asOf is the time for which the index was built.
	asOf     Time
	backsOff bool
	slots    bitset
	// machines has the nodes that count against MaxNodes, requestable those that are powered down and could be requested.
	machines, requestable bitset
	// returning has the stopping nodes that can soon be requested again. They stay in backfill reservations. Otherwise
	// a large job would lose its reservation to small jobs whenever one of its idle nodes is released.
	returning bitset
	// failed has the nodes that are still stopping after a failed request.
	failed bitset
}

// isFailing reports whether a failed request still keeps nodes of the pool from being requested.
func (p *nodePool) isFailing() bool { return p.backsOff || (p.Failure != "" && p.failed.count() > 0) }

// stuckAt returns when a stopping node no longer counts as returning.
func (p *nodePool) stuckAt(n *node) Time { return n.Power.Since + p.bootTime() }

// hasFewerMachinesThanNames reports whether the maximum keeps some requestable node from being requested.
func (p *nodePool) hasFewerMachinesThanNames() bool { return p.headroom() < p.requestable.count() }

// headroom returns how many more machines the pool may have.
func (p *nodePool) headroom() int {
	return max(p.limit()-p.machines.count(), 0)
}

func (p *nodePool) limit() int {
	if p.MaxNodes == 0 {
		return p.slots.count()
	}
	return int(p.MaxNodes)
}

func (p *nodePool) bootTime() Time { return Time(p.BootTimeS) * 1000 }

// describeFailure says why a pool is failing, and until when.
func (p *nodePool) describeFailure() string {
	next := "when its machines have stopped"
	if p.backsOff {
		next = "at " + p.RetryAt.Stamp()
	}
	return fmt.Sprintf("the last request to pool %s failed%s; next try %s", p.Name, inParentheses(p.Failure), next)
}

func (p *nodePool) describeMaximum() string {
	return fmt.Sprintf("pool %s may have %s at a time (max_nodes)", p.Name, textfmt.Plural(p.limit(), "node"))
}

func inParentheses(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

// addNodePools puts the node pools into the index, as they are at a time.
func (x *index) addNodePools(pools []Pool, now Time) {
	x.cold = newBitset(len(x.nodes))
	byName := map[string]*nodePool{}
	for _, config := range pools {
		p := &nodePool{
			Pool: config, asOf: now, backsOff: config.RetryAt > now,
			slots: newBitset(len(x.nodes)), machines: newBitset(len(x.nodes)), requestable: newBitset(len(x.nodes)),
			returning: newBitset(len(x.nodes)), failed: newBitset(len(x.nodes)),
		}
		byName[p.Name] = p
		x.nodePools = append(x.nodePools, p)
	}
	for _, n := range x.nodes {
		n.pool = byName[n.Power.Pool]
		if n.pool != nil {
			n.pool.slots.set(n.slot)
		}
	}
}

// refreshPower takes in the power state of a node, and reports whether the node is cold or returning.
func (x *index) refreshPower(n *node) bool {
	p := n.pool
	if p == nil {
		return false
	}
	inService := n.State == NodeUp
	requestable := inService && n.Power.State == PowerDown && !p.backsOff
	cold := requestable || (inService && n.Power.State == PowerStarting)
	returning := inService && n.Power.State == PowerStopping && !p.backsOff && p.asOf < p.stuckAt(n)
	p.returning.put(n.slot, returning)
	p.failed.put(n.slot, n.Power.State == PowerStopping && n.Power.Failed)
	p.machines.put(n.slot, n.Power.State != PowerDown)
	p.requestable.put(n.slot, requestable)
	x.cold.put(n.slot, cold)
	return cold || returning
}

// takesOrCold returns the slots that take new work now or after a boot.
func (x *index) takesOrCold() bitset {
	return bitset(Mask(x.takes).with(Mask(x.cold)))
}

// readyAt returns when a node is up at the latest, if a node without a machine is requested at a time.
func (n *node) readyAt(requested Time) Time {
	switch {
	case n.pool == nil || n.Power.State == PowerUp:
		return requested
	case n.Power.State == PowerStarting:
		return max(n.Power.Since+n.pool.bootTime(), requested)
	}
	return requested + n.pool.bootTime()
}

// allReadyAt is readyAt for the last of several nodes.
func allReadyAt(nodes []*node, requested Time) Time {
	if requested == Never {
		return Never
	}
	ready := requested
	for _, n := range nodes {
		ready = max(ready, n.readyAt(requested))
	}
	return ready
}

// mayUse reports whether a node could take part in a shape, or in one of its components, if nothing ran there.
func (x *index) mayUse(s *classShape, slot int) bool {
	for i := range s.parts {
		if x.mayUse(&s.parts[i], slot) {
			return true
		}
	}
	if s.parts != nil || !s.slots().has(slot) {
		return false
	}
	if s.constraints != nil && s.constraints.segment > 0 && x.blocks[slot] < 0 {
		return false
	}
	return !slices.Contains(s.exclude, slot) && s.constraints.admits(slot) && x.capacity(x.nodes[slot].kind, s) > 0
}

// requiredSlots returns the nodes that a shape or its components name.
func (s *classShape) requiredSlots() []int {
	required := slices.Clip(s.include)
	for i := range s.parts {
		required = append(required, s.parts[i].include...)
	}
	return required
}
