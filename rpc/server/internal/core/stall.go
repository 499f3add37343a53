package core

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/notation"
)

// A controller whose disk hangs still answers calls and Raft's heartbeats, so answers prove nothing. It is stalled when work has
// waited for stallAfter and none of it was done. A busy controller is late but advances, which is no stall. The leader writes an
// entry every few seconds on a quiet cluster too, so there is always work to judge by.

const (
	// stallAfter is far above an fsync on a busy disk, and above an election.
	stallAfter = 5 * time.Second
	// stallCheck is how often progress is looked at while no caller asks.
	stallCheck = time.Second
)

// writeTimer is the part of *replica.Replica that times the writes to its log.
type writeTimer interface{ WriteAge() time.Duration }

// standstill measures for how long an index has not moved although it is behind.
type standstill struct {
	mu    sync.Mutex
	index uint64
	// since is zero while the index is not behind.
	since time.Time
}

// observe takes the index and the value that it should have, and returns the length of the standstill.
func (s *standstill) observe(index, goal uint64, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if index >= goal {
		s.since = time.Time{}
		return 0
	}
	if s.since.IsZero() || index != s.index {
		s.index, s.since = index, now
	}
	return now.Sub(s.since)
}

// progress is what a controller remembers to recognize a stall.
type progress struct {
	// leaderApplied is the index that the leader last said it had applied.
	leaderApplied atomic.Uint64
	// applied follows this controller's state, and committed the entries that a quorum has stored while it leads.
	applied, committed standstill
}

// NoteLeaderApplied takes in how far the leader says that it has applied the log.
func (c *Controller) NoteLeaderApplied(index uint64) { c.progress.leaderApplied.Store(index) }

// ExplainStall says which work this controller has not done for seconds; empty if there is none.
func (c *Controller) ExplainStall() string {
	cause := cmp.Or(c.explainStalledWrite(), c.explainStalledApply(), c.explainStalledCommit())
	if cause == "" || c.Replica.Quarantined() != "" {
		return ""
	}
	return "stalled: " + cause
}

func (c *Controller) explainStalledWrite() string {
	timer, ok := c.Replica.(writeTimer)
	if !ok {
		return ""
	}
	age := timer.WriteAge()
	if age < stallAfter {
		return ""
	}
	return fmt.Sprintf("a write to its disk has not finished for %v", age.Round(time.Second))
}

func (c *Controller) explainStalledApply() string {
	if c.Replica.Leader().IsSelf {
		c.NoteLeaderApplied(0) // what a former leader said is no goal for this one
	}
	waited := c.progress.applied.observe(c.Replica.View().Revision().GetIndex(), c.progress.leaderApplied.Load(), time.Now())
	if waited < stallAfter {
		return ""
	}
	return fmt.Sprintf("it has applied none of the leader's new log entries for %v", waited.Round(time.Second))
}

// explainStalledCommit covers a leader that keeps its quorum of heartbeats, but not of disks.
func (c *Controller) explainStalledCommit() string {
	var stored []uint64
	var own uint64
	servers := c.Replica.Servers()
	for _, server := range servers {
		if server.Voter {
			stored = append(stored, server.LastIndex)
		}
		if server.ID == c.Replica.ID() {
			own = server.LastIndex
		}
	}
	onQuorum := own
	if c.Replica.Leader().IsSelf && len(stored) > 0 {
		slices.Sort(stored)
		onQuorum = stored[(len(stored)-1)/2]
	}
	waited := c.progress.committed.observe(onQuorum, own, time.Now())
	if waited < stallAfter {
		return ""
	}
	var lagging []string
	for _, server := range servers {
		if server.Voter && server.LastIndex <= onQuorum {
			lagging = append(lagging, cmp.Or(c.Replica.View().Member(server.ID).GetName(), server.Address))
		}
	}
	notation.Sort(lagging)
	return fmt.Sprintf("no quorum has stored the leader's log entries for %v (missing on %s)", waited.Round(time.Second), strings.Join(lagging, ", "))
}

// WatchStalls logs the beginning and the end of each stall until ctx ends. Callers of ExplainStall do not depend on it, because the
// log may be on the disk that hangs.
func (c *Controller) WatchStalls(ctx context.Context) {
	wasStalled := false
	for wake.Sleep(ctx, stallCheck) {
		stall := c.ExplainStall()
		switch {
		case stall != "" && !wasStalled:
			c.Log.Error("this controller makes no progress; check the controllers' disks and Raft ports", "cause", stall)
		case stall == "" && wasStalled:
			c.Log.Info("this controller is no longer stalled")
		}
		wasStalled = stall != ""
	}
}
