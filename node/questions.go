package node

import (
	"context"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/wake"
	"github.com/muster-hpc/muster/node/witness"
)

// Bounds of the questions about peers; rows of docs/limits.md.
const (
	// questionAgain is the pause before a question that is still asked is looked into again.
	questionAgain = 3 * time.Second
	// maxQuestions bounds those that are looked into at a time.
	maxQuestions = 64
)

// inquiry is a question of the controllers about a peer. Fields but the question are guarded by Agent.mu.
type inquiry struct {
	question *nodev1.PeerQuestion
	begun    bool
	// finding is the answer; nil before the first.
	finding *nodev1.PeerFinding
}

// asks takes in the questions of an answer, which are complete: what is not asked any more is forgotten. a.mu is held.
func (a *Agent) asks(questions []*nodev1.PeerQuestion) {
	var all []*inquiry
	for _, q := range questions[:min(len(questions), maxQuestions)] {
		next := &inquiry{question: q}
		for _, old := range a.inquiries {
			if proto.Equal(old.question, q) {
				next = old
			}
		}
		all = append(all, next)
		if !next.begun {
			a.asked.Notify()
		}
	}
	a.inquiries = all
}

// findings are the answers that are there. a.mu is held.
func (a *Agent) findings() (all []*nodev1.PeerFinding) {
	for _, i := range a.inquiries {
		if i.finding != nil {
			all = append(all, i.finding)
		}
	}
	return all
}

// questionLoop looks into every question in a goroutine of its own.
func (a *Agent) questionLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.asked:
		}
		a.mu.Lock()
		for _, i := range a.inquiries {
			if !i.begun {
				i.begun = true
				a.wg.Go(func() { a.inquire(ctx, i) })
			}
		}
		a.mu.Unlock()
	}
}

// inquire looks for a peer, and again for as long as the question is asked. The controllers are told at once.
func (a *Agent) inquire(ctx context.Context, i *inquiry) {
	q := i.question
	for {
		reached := witness.Reach(ctx, a.cfg.Peers, q)
		if ctx.Err() != nil {
			return
		}
		a.mu.Lock()
		if i.finding == nil || i.finding.GetReached() != reached {
			a.log.Info("looked for a node of which the controllers have not heard", "number", q.GetNode(), "job", q.GetJobId(), "reached", reached)
			i.finding = &nodev1.PeerFinding{Node: q.GetNode(), Epoch: q.GetEpoch(), JobId: q.GetJobId(), Fence: q.GetFence(), Reached: reached}
			a.news.Notify()
		}
		a.mu.Unlock()
		if !wake.Sleep(ctx, questionAgain) || !a.stillAsked(i) {
			return
		}
	}
}

func (a *Agent) stillAsked(i *inquiry) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, other := range a.inquiries {
		if other == i {
			return true
		}
	}
	return false
}

// loopback returns an address if it is one that only this machine reaches; a port that is for the nodes of a step is then opened there alone.
func loopback(address string) string {
	if ip, err := netip.ParseAddr(address); err == nil && ip.IsLoopback() {
		return address
	}
	return ""
}
