package reservations

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Shortage is what a reservation lacks, and which nodes are next to make up for it. It follows from the state and is never stored,
// so the planner, the leader's upkeep and every controller's API find the same one, and a claim ends with its cause.
type Shortage struct {
	Reservation *apiv1.Reservation
	// Failed are the reservation's nodes that cannot serve it, ascending.
	Failed []uint32
	// Claims has at most one entry for each failed node. It is empty unless the reservation replaces its nodes.
	Claims []Claim
	// avoided nodes work, and count as failed only while a better one is claimed for them.
	avoided []uint32
}

// Claim is a node outside a reservation that is to replace a failed one. No job that would be in the reservation's way starts there.
type Claim struct {
	Failed, Node uint32
	// IsFree is set if the reservation can have the node now.
	IsFree bool
	// FreeBy is when the node's last job must end, in seconds since 1970. It is reserve.Ever if a job has no time limit.
	FreeBy int64
	// Victims are the attempts to preempt for the node. Only a reservation with the flag PREEMPT has any.
	Victims []*apiv1.Attempt
}

// ReplacesNodes reports whether a reservation takes other nodes for failed ones. As in Slurm, one that names its nodes keeps them.
func ReplacesNodes(r *apiv1.Reservation) bool {
	return r.NodeCount > 0 && !r.StaticNodes && !r.Maintenance
}

// IsInService reports whether a node works, or will once its pool has brought it up. n may be nil.
func IsInService(n *apiv1.Node) bool {
	isUpOrCanBe := n.GetState() == apiv1.NodeState_NODE_STATE_UP || pools.IsOff(n)
	return isUpOrCanBe && !n.Drain && !state.Removed(n)
}

// Shortages returns the shortages of all reservations at a time in seconds since 1970. The reservation that begins first comes first,
// and has the first choice of nodes.
func Shortages(v *state.View, now int64) []Shortage {
	var shortages []Shortage
	for e := range v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		if _, isAhead := reserve.At(r, now); !isAhead || r.Maintenance {
			continue
		}
		failed := failedNodes(v, r)
		if avoided := findAvoidedNodes(v, r, failed); len(failed)+len(avoided) > 0 {
			shortages = append(shortages, Shortage{Reservation: r, Failed: append(failed, avoided...), avoided: avoided})
		}
	}
	slices.SortStableFunc(shortages, func(a, b Shortage) int {
		return cmp.Compare(a.Reservation.StartTime.Seconds, b.Reservation.StartTime.Seconds)
	})
	var book *reserve.Book
	for i := range shortages {
		if s := &shortages[i]; ReplacesNodes(s.Reservation) {
			if book == nil {
				book = BookOf(v)
			}
			s.claimNodes(v, book, now, shortages[:i])
			s.keepUnclaimedAvoided(v)
		}
	}
	return slices.DeleteFunc(shortages, func(s Shortage) bool { return len(s.Failed) == 0 })
}

func failedNodes(v *state.View, r *apiv1.Reservation) (failed []uint32) {
	isAskedFor := selectorOf(v, r)
	for _, number := range r.Nodes {
		if n := v.Node(number); !IsInService(n) || n.Suspect || !isAskedFor(n) {
			failed = append(failed, number)
		}
	}
	return failed
}

// candidate is a node that a reservation could claim.
type candidate struct {
	Claim
	node *apiv1.Node
	// lostGPUSeconds is the work that the victims would lose.
	lostGPUSeconds uint64
}

// claimNodes gives each failed node the suitable node that is free first. Time limits are only the latest ends, so a node that
// becomes free takes the place of a busy one as soon as the state shows it. A claimed node gets no new jobs, so it keeps its rank.
func (s *Shortage) claimNodes(v *state.View, book *reserve.Book, now int64, earlier []Shortage) {
	r := s.Reservation
	span, _ := reserve.At(r, now)
	h := &honour{v: v, book: book, r: r, old: r, now: now, begin: max(span.Begin, now)}
	claimed := map[uint32]bool{}
	for _, other := range earlier {
		for _, c := range other.Claims {
			claimed[c.Node] = claimed[c.Node] || reserve.Clash(other.Reservation, r, now)
		}
	}
	candidates, needs, allowance := h.findCandidates(), h.findNeeds(), newPoolAllowance(v, r)
	for _, number := range s.Failed {
		failed := v.Node(number)
		var best *candidate
		bestDistance := 0
		for i := range candidates {
			c := &candidates[i]
			if best != nil && compareReadiness(best, c) < 0 {
				break
			}
			if claimed[c.Node] || !allowance.hasRoomFor(c.node) || !needs.canReplace(failed, c.node) {
				continue
			}
			if distance := needs.distance(failed, c.node); best == nil || distance < bestDistance {
				best, bestDistance = c, distance
			}
		}
		if best != nil {
			allowance.take(best.node)
			claimed[best.Node], best.Failed = true, number
			s.Claims = append(s.Claims, best.Claim)
		}
	}
}

// compareReadiness puts first the node that the reservation would get sooner, and then the one that costs others less.
func compareReadiness(a, b *candidate) int {
	return cmp.Or(boolOrder(a.IsFree, b.IsFree), cmp.Compare(a.FreeBy, b.FreeBy), boolOrder(!pools.IsOff(a.node), !pools.IsOff(b.node)),
		cmp.Compare(a.lostGPUSeconds, b.lostGPUSeconds))
}

// findCandidates returns the working nodes outside the reservation that it asks for, by readiness and then by number.
func (h *honour) findCandidates() (candidates []candidate) {
	isAskedFor := selectorOf(h.v, h.r)
	var rules *preempt.Rules
	if h.r.Preempt && h.begin == h.now {
		rules = preempt.Of(h.v, h.book)
	}
	for n := range h.v.Nodes() {
		if !canBeReserved(n) || n.Suspect || h.book.Has(h.r, n.Number) || !isAskedFor(n) {
			continue
		}
		if c, canBeClaimed := h.assess(n, rules); canBeClaimed {
			candidates = append(candidates, c)
		}
	}
	candidates = h.withoutAvoided(candidates)
	slices.SortStableFunc(candidates, func(a, b candidate) int { return compareReadiness(&a, &b) })
	return candidates
}

// assess finds out when a node is free for the reservation. rules is nil unless it may preempt. A node on which a job is about to
// restart cannot be claimed, because that job would lose the node.
func (h *honour) assess(n *apiv1.Node, rules *preempt.Rules) (c candidate, canBeClaimed bool) {
	c = candidate{node: n, Claim: Claim{Node: n.Number, IsFree: true}}
	if isPartial(h.r) { // It needs only a share, which canReplace checks.
		return c, true
	}
	for _, owner := range n.Owners {
		a := h.v.Attempt(state.UnpackAttempt(owner))
		end := endOfRun(a)
		switch {
		case a.Reservation == h.r.Name && !h.r.ReplaceAllocated:
			continue
		case !records.IsLive(a) && a.KeepUntil != nil:
			return c, false
		case !records.IsLive(a):
			end = a.EndTime.GetSeconds()
		}
		if h.begin > h.now && end <= h.begin {
			continue
		}
		if notice := a.Notice; notice != nil && notice.WithdrawTime == nil {
			end = min(end, notice.Time.Seconds+int64(notice.LeadS))
		}
		if y := yieldToReservation(rules, a, h.now); y != nil {
			end = min(end, h.now+int64(y.GraceS))
			c.Victims = append(c.Victims, a)
			c.lostGPUSeconds += preempt.Price(h.v, a, y.Cancelled, h.now)
		} else if records.IsLive(a) {
			rules = nil // The node would stay busy, so no job is preempted in vain.
		}
		c.IsFree, c.FreeBy = false, max(c.FreeBy, end)
	}
	if rules == nil && len(c.Victims) > 0 {
		return h.assess(n, nil)
	}
	return c, true
}

// yieldToReservation returns how an attempt is preempted for a replacement; nil if it is not. The flag PREEMPT overrides no
// protection: the job's preemption mode and exempt time hold, and jobs in reservations are left alone. rules may be nil.
func yieldToReservation(rules *preempt.Rules, a *apiv1.Attempt, now int64) *preempt.Yield {
	if rules == nil || !records.IsLive(a) || a.Reservation != "" {
		return nil
	}
	y := rules.Yield(a)
	if y == nil || len(y.Kinds) == 0 || y.Suspends || now < y.From {
		return nil
	}
	return y
}

// Describe returns the shortage for clients. It names no job, because jobs may be private.
func (s *Shortage) Describe(v *state.View) *apiv1.ReservationShortage {
	var free, busy []uint32
	freeBy := int64(0)
	for _, c := range s.Claims {
		if c.IsFree {
			free = append(free, c.Node)
		} else {
			busy, freeBy = append(busy, c.Node), max(freeBy, c.FreeBy)
		}
	}
	var parts []string
	if len(free) > 0 {
		parts = append(parts, "it is about to take "+hostList(v, free))
	}
	switch {
	case freeBy == reserve.Ever:
		parts = append(parts, fmt.Sprintf("it takes the next suitable node that becomes free, and has claimed %s, where a job has no time limit",
			hostList(v, busy)))
	case len(busy) > 0:
		parts = append(parts, fmt.Sprintf("it takes the next suitable node that becomes free, and has claimed %s, where jobs end by %s",
			hostList(v, busy), txn.FormatTime(freeBy)))
	}
	switch unclaimed := len(s.Failed) - len(s.Claims); {
	case s.Reservation.StaticNodes:
		parts = append(parts, "it keeps failed nodes because of STATIC_ALLOC; repair them, or clear the flag")
	case !ReplacesNodes(s.Reservation):
		parts = append(parts, "it keeps failed nodes because it has no NodeCnt; repair them, or set Nodes or NodeCnt")
	case unclaimed > 0:
		parts = append(parts, fmt.Sprintf("no suitable node is available for %d; repair or add nodes, or take some out of another reservation",
			unclaimed))
	}
	return &apiv1.ReservationShortage{
		Name: s.Reservation.Name, FailedCount: uint32(len(s.Failed)), FailedNodeList: hostList(v, s.Failed),
		ClaimedNodeList: hostList(v, slices.Concat(free, busy)), Message: strings.Join(parts, "; "),
	}
}

func hostList(v *state.View, nodes []uint32) string {
	var names []string
	for _, number := range nodes {
		names = append(names, v.Node(number).GetSpec().GetName())
	}
	notation.Sort(names)
	return notation.Fold(names)
}
