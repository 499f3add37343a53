package liveness

import (
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file allows for nodes that have no witnesses: one that has just joined, the only node, and one with an older agent. Such a node
// polls the peers in its book, and keeps running while more of them have no lease than the outage limit allows. The leader fences
// nothing in that case, provided that it counts the same nodes against the same limit. Two things can make the counts differ:
//
//   - A book from before a node went down still lists it. The leader keeps counting that node until every poller has a newer book.
//   - Pools change the number of nodes. For example, a book of 5 nodes has the limit 1. If the cluster has since grown to 20, two
//     nodes without a lease keep each other running, although the leader's limit is 4. The leader therefore repeats each poller's
//     judgement with the least favourable book that it can have.

// bookLagPerNode bounds how much older a peer book is than the grant that it came with. A book waits once to be made, and
// half as long for its turn.
const bookLagPerNode = 2 * fsm.PeerBookSpacing

// pollHistory is what a term has seen of the contents of peer books.
type pollHistory struct {
	// omittedSince is when each node that is down was first left out of new books.
	omittedSince map[uint32]epochTime
	// leftAt is when each node of a pool was first seen without its machine; zero while it is up. A node that was never up in this
	// term has no entry.
	leftAt map[uint32]time.Time
	// mostPowered is the largest number of nodes that were powered at a time.
	mostPowered int
	// keptRunningAt is the last time at which a node's book may have let it run without a lease.
	keptRunningAt map[uint32]time.Time
}

func newPollHistory() pollHistory {
	return pollHistory{omittedSince: map[uint32]epochTime{}, leftAt: map[uint32]time.Time{}, keptRunningAt: map[uint32]time.Time{}}
}

// mayPollPeers reports whether a node may be polling its peers instead of asking witnesses.
func mayPollPeers(n *apiv1.Node) bool {
	return len(n.WitnessSets) == 0 || slices.ContainsFunc(n.WitnessSets, (*apiv1.WitnessSet).GetPollsPeers)
}

// mayBePolling reports whether a node may be alive and polling now.
func (n *absentNode) mayBePolling() bool {
	return mayPollPeers(n.Node) && (isUp(n.Node) || n.LostOnSilence && n.hasSelfFencingWork)
}

// countListedDownNodes counts the nodes that went down on silence alone and may still tell a poller that they have no lease.
func (h *pollHistory) countListedDownNodes(p *pass) (count int) {
	oldestBook, isAnyPolling := p.at, false
	for _, n := range p.absent {
		if n.mayBePolling() {
			isAnyPolling = true
			if n.echoed.Before(oldestBook) {
				oldestBook = n.echoed
			}
		}
	}
	for _, n := range p.absent {
		if !p.view.Forgotten(n.Node) {
			delete(h.omittedSince, n.Number)
		} else if h.omittedSince[n.Number].epoch != n.Epoch {
			h.omittedSince[n.Number] = epochTime{n.Epoch, p.at}
		}
		omitted, isOmitted := h.omittedSince[n.Number]
		isListed := !isOmitted || !oldestBook.After(omitted.at)
		if !isUp(n.Node) && n.LostOnSilence && !n.hasSelfFencingWork && isListed {
			count++
		}
	}
	if !isAnyPolling {
		return 0
	}
	return count
}

// findUnfenceable returns the nodes that a poll of their peers may have kept running.
func (h *pollHistory) findUnfenceable(p *pass) map[uint32]bool {
	if len(p.view.Configuration().GetNodePools()) > 0 {
		h.judgeByOldBooks(p)
	}
	for _, n := range p.absent {
		if p.Overdue > p.Limit && mayPollPeers(n.Node) { // Its last poll outlasts a change to witnesses.
			h.keptRunningAt[n.Number] = p.at
		}
	}
	maps.DeleteFunc(h.keptRunningAt, func(_ uint32, last time.Time) bool { return p.at.Sub(last) >= p.timing.confirmAfter() })
	noneHasLease := p.Overdue >= p.view.PoweredNodeCount() // which is within the limit if there is one node
	unfenceable := map[uint32]bool{}
	for _, n := range p.absent {
		if _, isKeptRunning := h.keptRunningAt[n.Number]; isKeptRunning || noneHasLease && mayPollPeers(n.Node) {
			unfenceable[n.Number] = true
		}
	}
	return unfenceable
}

func (h *pollHistory) judgeByOldBooks(p *pass) {
	c := h.takeCensus(p)
	for _, n := range p.absent {
		if !n.hasSelfFencingWork || !(n.mayBePolling() || mayPollPeers(n.Node) && pools.IsOff(n.Node)) {
			continue
		}
		made := h.earliestBook(p, n)
		nodes := c.nodesAt(made)
		limit := max(1, (nodes*int(p.view.Settings().GetLostLimitPercent())+99)/100)
		if withoutLease := p.Overdue + c.leftSince(made); withoutLease > limit || withoutLease >= nodes {
			h.keptRunningAt[n.Number] = p.at
		}
	}
}

// earliestBook returns a time that a node's peer book is no older than.
func (h *pollHistory) earliestBook(p *pass, n *absentNode) time.Time {
	if !n.echoed.IsZero() {
		return n.echoed.Add(-time.Duration(h.mostPowered) * bookLagPerNode)
	}
	// The node has echoed no grant of this term, but it started its work under a valid lease.
	var firstStart time.Time
	for a := range p.view.NodeAttempts(n.Number) {
		if a.StartTime == nil || !selfFences(p.view, a) {
			continue
		}
		if start := clustertime.ToLocal(a.StartTime.AsTime()); firstStart.IsZero() || start.Before(firstStart) {
			firstStart = start
		}
	}
	if firstStart.IsZero() {
		return p.tracker.termBegan // Nothing runs there that could keep running.
	}
	return firstStart.Add(-p.timing.Lease - time.Duration(p.view.NodeCount())*bookLagPerNode)
}

// census has the times from which the size and the released peers of an old book follow.
type census struct {
	// fixed counts the nodes outside pools.
	fixed int
	// joined is when the pool nodes that are up have joined, ascending.
	joined []time.Time
	// left is when the nodes that are stopping or starting were last in a book, ascending. Their machines may answer.
	left []time.Time
}

// nodesAt returns a lower bound of the number of nodes in any book made at that time or later.
func (c *census) nodesAt(at time.Time) int {
	return max(1, c.fixed+sort.Search(len(c.joined), func(i int) bool { return c.joined[i].After(at) }))
}

// leftSince counts the released nodes that a book made at that time or later may list.
func (c *census) leftSince(at time.Time) int {
	return len(c.left) - sort.Search(len(c.left), func(i int) bool { return !c.left[i].Before(at) })
}

// takeCensus also brings the history up to the view.
func (h *pollHistory) takeCensus(p *pass) *census {
	h.mostPowered = max(h.mostPowered, p.view.PoweredNodeCount())
	c := &census{}
	for n := range p.view.Nodes() {
		if n.Power == nil {
			c.fixed++
			continue
		}
		if !pools.IsOff(n) {
			h.leftAt[n.Number] = time.Time{}
			c.joined = append(c.joined, clustertime.ToLocal(n.Power.Since.AsTime()))
			continue
		}
		left, wasUp := h.leftAt[n.Number]
		switch {
		case !wasUp:
			left = p.tracker.termBegan
		case left.IsZero():
			left = p.at
			h.leftAt[n.Number] = p.at
		}
		if n.Power.State != pools.Down {
			c.left = append(c.left, left)
		}
	}
	slices.SortFunc(c.joined, time.Time.Compare)
	slices.SortFunc(c.left, time.Time.Compare)
	return c
}
