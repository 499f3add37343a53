package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
)

// WatchQuorum finds out why there is no leader when there is none for longer than an election takes: it asks the other
// controllers whether they are there. While too few of them are, calls are told so instead of waiting for a leader.
func (c *Controller) WatchQuorum(ctx context.Context) {
	var since time.Time // when the leader was lost; zero while there is one
	for {
		changed := c.Replica.LeaderChanged() // before Leader, so that no change is missed
		if c.Replica.Leader().ID != "" || !c.IsMember() {
			since = time.Time{}
			c.foundQuorum("")
		} else if since.IsZero() {
			since = time.Now()
		} else if time.Since(since) >= noQuorumAfter {
			c.foundQuorum(c.ExplainLostQuorum(ctx))
		}
		wait := quorumCheck
		if since.IsZero() {
			wait = time.Minute // it ends when the leader changes
		}
		if !wake.SleepOrWake(ctx, wait, changed) {
			return
		}
	}
}

// foundQuorum notes why there is no leader, and logs it when it changes; "" ends it.
func (c *Controller) foundQuorum(sentence string) {
	var next *string
	if sentence != "" {
		next = &sentence
	}
	old := c.noQuorum.Swap(next)
	switch {
	case next != nil && (old == nil || *old != sentence):
		c.Log.Error("quorum lost", "reason", rpc.ReasonNoQuorum, "sentence", sentence)
	case next == nil && old != nil:
		c.Log.Info("quorum or leader is available again")
	}
}

// ExplainLostQuorum returns a sentence if too few voters answer for a leader, and "" otherwise. A controller that is quarantined or
// stalled answers, but does not vote.
func (c *Controller) ExplainLostQuorum(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, StatusTimeout)
	defer cancel()
	names := map[string]string{}
	for member := range c.Replica.View().Members() {
		names[member.Id] = member.Name
	}
	var mu sync.Mutex
	var silent []string
	voters, answering, led := 0, 0, false
	var group sync.WaitGroup
	for _, server := range c.Replica.Servers() {
		if !server.Voter {
			continue
		}
		voters++
		if server.ID == c.Replica.ID() {
			mu.Lock()
			answering++
			mu.Unlock()
			continue
		}
		group.Go(func() {
			var status *peerv1.StatusResponse
			err := errors.New("its address is not known")
			if service := c.Peers.Find(ctx, server.ID); service != nil {
				status, err = service.Status(ctx, &peerv1.StatusRequest{})
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil && status.GetMember().GetId() == server.ID && status.Member.Quarantine == "" && len(status.Member.Troubles) == 0 {
				answering++
				led = led || status.LeaderId != ""
				return
			}
			silent = append(silent, cmp.Or(names[server.ID], server.Address))
		})
	}
	group.Wait()
	quorum := voters/2 + 1
	if led || answering >= quorum {
		return "" // it is an election, or this controller alone is cut off from the leader
	}
	return noQuorumSentence(answering, voters, quorum, silent)
}

// noQuorumSentence says how many controllers answer, who does not, and what that means.
func noQuorumSentence(answering, voters, quorum int, silent []string) string {
	notation.Sort(silent)
	verb, are, do := "answer", "are", "do"
	if answering == 1 {
		verb = "answers"
	}
	if len(silent) == 1 {
		are = "is"
	}
	if quorum == 1 {
		do = "does"
	}
	return fmt.Sprintf("%d of %d controllers %s (%s %s silent); scheduling is paused until %d %s; running jobs are not affected",
		answering, voters, verb, strings.Join(silent, ", "), are, quorum, do)
}

// withoutQuorum is the refusal while there is no quorum; nil if there is one as far as this controller knows.
func (c *Controller) withoutQuorum() error {
	sentence := c.noQuorum.Load()
	if stall := c.explainStalledCommit(); stall != "" {
		sentence = new(stall + "; scheduling is paused until they run and their disks work; running jobs are not affected")
	}
	if sentence == nil {
		return nil
	}
	return rpc.WithDetail(connect.CodeUnavailable, &apiv1.ErrorDetail{Reason: rpc.ReasonNoQuorum,
		Subject: "controller " + c.Self.GetName(), Sentence: *sentence})
}
