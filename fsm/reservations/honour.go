package reservations

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/constraint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// namedHindrances is how many jobs and reservations a refusal names.
const namedHindrances = 4

// honour finds out whether a reservation can be honoured, and what hinders it otherwise.
type honour struct {
	v      *state.View
	book   *reserve.Book
	r, old *apiv1.Reservation
	now    int64
	begin  int64
	// hindered counts nodes; the rest says by what.
	hindered, down int
	reserved, used int
	aboveMaximum   int
	by             []string
	jobs           []uint32
	until          int64 // the latest end of these jobs
}

func newHonour(v *state.View, book *reserve.Book, r, old *apiv1.Reservation) *honour {
	h := &honour{v: v, book: book, r: r, old: old, now: v.StateTime().Unix()}
	first, _ := reserve.At(r, h.now)
	h.begin = max(first.Begin, h.now)
	return h
}

// look reports whether a node can be reserved, and notes what hinders that.
func (h *honour) look(node uint32) bool {
	if other := h.other(node); other != nil {
		h.hindered, h.reserved = h.hindered+1, h.reserved+1
		if !slices.Contains(h.by, other.Name) {
			h.by = append(h.by, other.Name)
		}
		return false
	}
	if h.r.Maintenance || h.r.IgnoreJobs || h.had(node) && !isPartial(h.old) || isPartial(h.r) { // See offerOf for the last.
		return true
	}
	free := true
	for _, a := range h.attemptsOn(node) {
		end := endOfRun(a)
		if !records.IsLive(a) || end <= h.begin || a.Reservation == h.r.Name {
			continue
		}
		free = false
		h.until = max(h.until, end)
		if !slices.Contains(h.jobs, a.JobId) {
			h.jobs = append(h.jobs, a.JobId)
		}
	}
	if !free {
		h.hindered, h.used = h.hindered+1, h.used+1
	}
	return free
}

// attemptsOn returns the attempts that have a node. Below the feature level, a reservation overlooked those that have it as a spare.
func (h *honour) attemptsOn(node uint32) (attempts []*apiv1.Attempt) {
	if h.v.Level() < level.ReplacedReservedNodes {
		return slices.Collect(h.v.NodeAttempts(node))
	}
	for _, owner := range h.v.Node(node).GetOwners() {
		attempts = append(attempts, h.v.Attempt(state.UnpackAttempt(owner)))
	}
	return attempts
}

// had reports whether the reservation had a node before, from the same time on or an earlier one: who is there was looked at then.
func (h *honour) had(node uint32) bool {
	if h.old == nil || !h.book.Has(h.old, node) {
		return false
	}
	before, more := reserve.At(h.old, h.now)
	return more && before.Begin <= h.begin
}

// other returns another reservation that has the node at a time of this one and does not share it, or nil.
func (h *honour) other(node uint32) *apiv1.Reservation {
	// Maintenance may be announced over any reservation, and must not freeze that one.
	crossesMaintenance := h.old != nil && h.v.Level() >= level.ReplacedReservedNodes
	for _, o := range h.book.On(node) {
		if o.Maintenance && crossesMaintenance {
			continue
		}
		if o.Name != h.r.Name && !(isPartial(o) && isPartial(h.r)) && !h.r.Overlap && !h.r.Maintenance && !o.Overlap && reserve.Clash(o, h.r, h.now) {
			return o
		}
	}
	return nil
}

// isMaintenanceAtBegin reports whether another reservation is maintenance that is in force now, or when this one begins.
func (h *honour) isMaintenanceAtBegin(o *apiv1.Reservation) bool {
	return o.Maintenance && reserve.Meets(o, reserve.Span{Begin: h.begin, End: h.begin + 1})
}

// endOfRun is when an attempt's time limit ends it, in seconds since 1970.
func endOfRun(a *apiv1.Attempt) int64 {
	from := cmp.Or(a.StartTime, a.PlaceTime)
	if suspension.Holds(a.Suspension) {
		return runOf(from.Seconds, state.Unlimited).End
	}
	return runOf(from.Seconds+int64(a.Suspension.GetBeforeMs()/1000), a.TimeLimitS).End
}

// why says what hinders the nodes that were looked at.
func (h *honour) why() string {
	var parts []string
	if h.reserved > 0 {
		parts = append(parts, fmt.Sprintf("%d are reserved by %s", h.reserved, listed(h.by)))
	}
	if h.used > 0 {
		slices.Sort(h.jobs)
		jobs := make([]string, len(h.jobs))
		for i, id := range h.jobs {
			jobs[i] = fmt.Sprint(id)
		}
		until := "until " + txn.FormatTime(h.until)
		if h.until == reserve.Ever {
			until = "without a time limit"
		}
		noun := "jobs "
		if len(jobs) == 1 {
			noun = "job "
		}
		parts = append(parts, fmt.Sprintf("%d are in use beyond that by %s%s, %s", h.used, noun, listed(jobs), until))
	}
	if h.down > 0 {
		parts = append(parts, fmt.Sprintf("%d are down or drained", h.down))
	}
	if h.aboveMaximum > 0 {
		parts = append(parts, fmt.Sprintf("%d are above their pool's max_nodes", h.aboveMaximum))
	}
	return strings.Join(parts, ", ")
}

func (h *honour) remedy() string {
	if h.used > 0 {
		return "choose other nodes or a later begin, or let these jobs go on with the flag IGNORE_JOBS"
	}
	return "choose other nodes or another time, or let both have them with the flag OVERLAP"
}

// listed names the first of some things.
func listed(names []string) string {
	if more := len(names) - namedHindrances; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namedHindrances], ", "), more)
	}
	return strings.Join(names, ", ")
}

// suitable returns what tells whether a node has the features that a reservation asks for.
func suitable(r *apiv1.Reservation) (func(*apiv1.Node) bool, *apiv1.ErrorDetail) {
	if r.Constraint == "" {
		return func(*apiv1.Node) bool { return true }, nil
	}
	c, err := constraint.Parse(r.Constraint)
	if err != nil {
		return nil, txn.Refuse("CONSTRAINT_INVALID", "reservation "+r.Name, "%s", err.Error())
	}
	if len(c.Counts) > 0 || len(c.Same) > 0 {
		return nil, txn.Refuse("CONSTRAINT_INVALID", "reservation "+r.Name, "all nodes of a reservation have the same features: counts and brackets mean nothing in %s", r.Constraint)
	}
	return func(n *apiv1.Node) bool { return c.Fits(n.Spec.Features) }, nil
}

// hasGPUType reports whether all of a node's GPUs are of a type, which may be empty.
func hasGPUType(n *apiv1.Node, gpuType string) bool {
	return gpuType == "" || !slices.ContainsFunc(n.Spec.Gpus, func(g *apiv1.Gpu) bool { return g.Type != gpuType })
}

// ChooseNodes chooses the nodes of a reservation that says how many it is to have: those that it has already and that work, then idle ones, and as few
// blocks as can be. A refusal says with numbers why there are not so many. nil and no refusal where the reservation names its nodes.
func ChooseNodes(v *state.View, r *apiv1.Reservation) ([]uint32, *apiv1.ErrorDetail) {
	isCounted := r.NodeCount > 0 || r.Constraint != "" || isPartial(r) && r.NodeList == ""
	if !isCounted || r.NodeList != "" && len(r.Nodes) == 0 {
		return nil, nil
	}
	suits, refusal := suitable(r)
	if refusal != nil {
		return nil, refusal
	}
	book := BookOf(v)
	h := newHonour(v, book, r, book.Named(r.Name))
	members := v.PartitionNodes(r.Partition)
	if r.Partition != "" && members == nil {
		return nil, records.RefuseUnknownPartition(v, r.Partition)
	}
	blocks := map[string][]*apiv1.Node{}
	total := 0
	allowance := newPoolAllowance(v, h.old)
	for n := range v.Nodes() {
		if members != nil && !members.Has(n.Number) || !suits(n) || !hasGPUType(n, r.GpuType) {
			continue
		}
		total++
		isOwn := h.old != nil && book.Has(h.old, n.Number)
		if !canBeReserved(n) && !(isOwn && r.StaticNodes) {
			h.down++
			continue
		}
		if !h.look(n.Number) {
			continue
		}
		if !isOwn && !r.Overlap && !r.Maintenance && slices.ContainsFunc(book.On(n.Number), h.isMaintenanceAtBegin) {
			h.down++
			continue
		}
		if r.ReplaceAllocated && h.old != nil && !isOwn && len(n.Owners) > 0 {
			continue // Probably one that it has just given up.
		}
		if !isOwn && !allowance.take(n) {
			h.aboveMaximum++
			continue
		}
		block := v.Place(n.Spec).Block
		blocks[block] = append(blocks[block], n)
	}
	if isPartial(r) {
		return h.chooseShares(blocks, total)
	}
	count := cmp.Or(int(r.NodeCount), total) // All that have the features.
	if r.OneBlock {
		delete(blocks, "")
	}
	where := h.confineBlocks(blocks)
	chosen := h.pick(blocks, count)
	if len(chosen) == count && count > 0 {
		return chosen, nil
	}
	remedy := ""
	if where != "" {
		remedy = "; ask for fewer, or name the nodes with Nodes="
	}
	if r.OneBlock {
		where = " in one block" + where
	}
	why := h.why()
	if why != "" {
		why = ": of the others " + why
	}
	return nil, txn.Refuse("RESERVATION_IMPOSSIBLE", "reservation "+r.Name, "reservation %s asks for %d nodes%s; %d of %d can be had from %s on%s%s",
		r.Name, count, where, len(chosen), total, txn.FormatTime(h.begin), why, remedy)
}

// chooseShares is the end of ChooseNodes for a partial reservation. complete finds out whether the nodes offer enough.
func (h *honour) chooseShares(blocks map[string][]*apiv1.Node, total int) ([]uint32, *apiv1.ErrorDetail) {
	var nodes []*apiv1.Node
	for _, name := range slices.Sorted(maps.Keys(blocks)) {
		nodes = append(nodes, blocks[name]...)
	}
	chosen := h.pickShares(nodes)
	if wanted := max(int(h.r.NodeCount), len(h.r.Cores), 1); len(chosen) < wanted {
		return nil, txn.Refuse("RESERVATION_IMPOSSIBLE", "reservation "+h.r.Name, "reservation %s needs %d nodes with such cores or GPUs free from %s on; "+
			"%d of %d have some; choose another time, or set IGNORE_JOBS", h.r.Name, wanted, txn.FormatTime(h.begin), len(chosen), total)
	}
	return chosen, nil
}

// pick takes nodes from blocks: first those that the reservation has already, then from the smallest block with room for the rest, else from the
// largest on. If they must be in one block it takes from one only.
func (h *honour) pick(blocks map[string][]*apiv1.Node, count int) []uint32 {
	own := func(n *apiv1.Node) bool {
		return h.old != nil && h.book.Has(h.old, n.Number) && !(h.r.ReplaceAllocated && len(n.Owners) > 0)
	}
	owned := map[string]int{}
	var chosen []uint32
	for name, nodes := range blocks {
		for _, n := range nodes {
			if own(n) {
				owned[name]++
			}
		}
		slices.SortStableFunc(nodes, func(x, y *apiv1.Node) int {
			if own(x) != own(y) {
				return boolOrder(own(x), own(y))
			}
			return cmp.Or(cmp.Compare(len(x.Owners), len(y.Owners)), boolOrder(!pools.IsOff(x), !pools.IsOff(y)), cmp.Compare(x.Number, y.Number))
		})
	}
	if !h.r.OneBlock {
		for name, nodes := range blocks {
			for _, n := range nodes[:min(owned[name], len(nodes))] {
				chosen = append(chosen, n.Number)
			}
			blocks[name] = nodes[owned[name]:]
		}
		slices.Sort(chosen)
		chosen = chosen[:min(count, len(chosen))]
		clear(owned)
	}
	names := slices.Sorted(maps.Keys(blocks))
	for len(chosen) < count && len(names) > 0 {
		left := count - len(chosen)
		slices.SortStableFunc(names, func(a, b string) int {
			x, y := len(blocks[a]), len(blocks[b])
			switch {
			case (x >= left) != (y >= left):
				return boolOrder(x >= left, y >= left)
			case x >= left:
				return cmp.Or(cmp.Compare(owned[b], owned[a]), cmp.Compare(x, y))
			default:
				return cmp.Compare(y, x)
			}
		})
		for _, n := range blocks[names[0]][:min(left, len(blocks[names[0]]))] {
			chosen = append(chosen, n.Number)
		}
		if names = names[1:]; h.r.OneBlock {
			break
		}
	}
	slices.Sort(chosen)
	return chosen
}

// boolOrder puts what is true first.
func boolOrder(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	default:
		return 1
	}
}

// ReservationRevision is that of a reservation, nil if there is none.
func ReservationRevision(v *state.View, name string) *apiv1.Revision {
	return v.Entry(state.EntryReservation.Key(name)).GetRevision()
}

// StillThere returns the attempts on a reservation's nodes that may still run when its present or next time begins, by job: for maintenance they are told,
// and make way. Those that run in the reservation itself belong there.
func StillThere(v *state.View, r *apiv1.Reservation) []*apiv1.Attempt {
	now := v.StateTime().Unix()
	first, more := reserve.At(r, now)
	if !more || r.FloatS > 0 || isPartial(r) {
		return nil
	}
	seen := map[uint32]bool{}
	var there []*apiv1.Attempt
	for _, n := range r.Nodes {
		for a := range v.NodeAttempts(n) {
			if records.IsLive(a) && !seen[a.JobId] && a.Reservation != r.Name && endOfRun(a) > first.Begin {
				seen[a.JobId] = true
				there = append(there, a)
			}
		}
	}
	slices.SortFunc(there, func(a, b *apiv1.Attempt) int { return cmp.Compare(a.JobId, b.JobId) })
	return there
}

// Trespasses reports whether an attempt has a node of a reservation that its own, if it runs in one, does not have too.
func Trespasses(v *state.View, a *apiv1.Attempt, r *apiv1.Reservation) bool {
	own := v.Entry(state.EntryReservation.Key(a.Reservation)).GetReservation()
	return slices.ContainsFunc(a.Unaccounted, func(n uint32) bool { return slices.Contains(r.Nodes, n) && !slices.Contains(own.GetNodes(), n) })
}
