package core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
)

// View returns a view that is as fresh as the options demand.
func (c *Controller) View(ctx context.Context, options *apiv1.ReadOptions) (*fsm.View, error) {
	if after := options.GetAtLeast(); after != nil {
		ctx, cancel := WithDeadline(ctx)
		defer cancel()
		return c.ViewAt(ctx, after)
	}
	switch options.GetConsistency() {
	case apiv1.ReadConsistency_READ_CONSISTENCY_STALE:
		return c.Replica.View(), nil
	case apiv1.ReadConsistency_READ_CONSISTENCY_UNSPECIFIED, apiv1.ReadConsistency_READ_CONSISTENCY_LINEARIZABLE:
		ctx, cancel := WithDeadline(ctx)
		defer cancel()
		index, err := c.reads.index(ctx)
		if err != nil {
			return nil, err
		}
		view, err := c.Replica.WaitIndex(ctx, index)
		if err != nil {
			return nil, c.RefuseAsBehind(err, fmt.Sprintf("index %d", index))
		}
		return view, nil
	}
	return nil, rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, "read.consistency",
		fmt.Sprintf("unknown read consistency %d", options.GetConsistency()))
}

// ViewAt waits for a view at or after a revision.
func (c *Controller) ViewAt(ctx context.Context, after *apiv1.Revision) (*fsm.View, error) {
	for {
		changed := c.Replica.Changed() // before View, so that no publication is missed
		view := c.Replica.View()
		if records.CompareRevisions(view.Revision(), after) >= 0 {
			return view, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, c.RefuseAsBehind(ctx.Err(), "revision "+clusterconfig.FormatRevision(after))
		case <-c.Serving.Done():
			return nil, c.RefuseAsLeaving()
		}
	}
}

// RefuseAsBehind turns the end of a wait for the state into a refusal that makes the caller try another controller.
func (c *Controller) RefuseAsBehind(err error, what string) error {
	if !isContext(err) {
		return c.Translate(err)
	}
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBehind, "controller "+c.Self.GetName(), fmt.Sprintf(
		"controller %s has not applied %s yet; another controller may have", c.Self.GetName(), what))
}

// RefuseAsLeaving is the refusal of a long poll or a stream once Serving has ended.
func (c *Controller) RefuseAsLeaving() error {
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonShuttingDown, "controller "+c.Self.GetName(),
		"controller "+c.Self.GetName()+" is shutting down; try another controller")
}

// ReadInfo says how fresh an answer from a view is.
func (c *Controller) ReadInfo(view *fsm.View) *apiv1.ReadInfo {
	info := &apiv1.ReadInfo{Revision: view.Revision(), StateTime: timestamppb.New(view.StateTime())}
	if leader := c.Replica.Leader(); !leader.IsSelf {
		info.AgeMs = uint64(max(leader.LastContact, 0) / time.Millisecond)
	}
	return info
}

// readBatcher gets indexes for linearizable reads. Reads that come while a question to the leader is on its way share the
// next one, because the answer to the present one may be older than they are.
type readBatcher struct {
	controller *Controller

	mu      sync.Mutex
	running bool
	next    *readRound
}

type readRound struct {
	done  chan struct{}
	index uint64
	err   error
}

// index returns an index that includes everything acknowledged before the call.
func (b *readBatcher) index(ctx context.Context) (uint64, error) {
	b.mu.Lock()
	if b.next == nil {
		b.next = &readRound{done: make(chan struct{})}
	}
	round := b.next
	if !b.running {
		b.running = true
		b.controller.Go(b.run)
	}
	b.mu.Unlock()
	select {
	case <-round.done:
		return round.index, round.err
	case <-ctx.Done():
		return 0, b.controller.noLeader(ARead, nil, errNoLeader, ctx.Err())
	}
}

// run asks round after round until nobody waits.
func (b *readBatcher) run() {
	for {
		b.mu.Lock()
		round := b.next
		b.next = nil
		if round == nil {
			b.running = false
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		round.index, round.err = b.controller.readIndex(b.controller.Lifetime)
		close(round.done)
	}
}

// readIndex asks the leader, again and again until the default deadline. A question that is met with silence is asked
// anew, because the leader may be another by then.
func (c *Controller) readIndex(ctx context.Context) (uint64, error) {
	var index uint64
	err := c.OnLeader(ctx, ARead,
		func(error) bool { return true },
		func(ctx context.Context) (err error) {
			ctx, cancel := context.WithTimeout(ctx, SilenceOfLeader)
			defer cancel()
			index, err = c.Replica.ReadIndex(ctx)
			return err
		},
		func(ctx context.Context, leader PeerClient) error {
			ctx, cancel := context.WithTimeout(ctx, SilenceOfLeader)
			defer cancel()
			answer, err := leader.ReadIndex(ctx, &peerv1.ReadIndexRequest{})
			index = answer.GetIndex()
			return err
		})
	return index, err
}

func isContext(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// RecentView returns a view that lags at most as replication does. A controller that has just started may know nothing yet:
// it must not judge by that, nor leave out the site's program; so the first time it asks the leader.
func (c *Controller) RecentView(ctx context.Context) (*fsm.View, error) {
	if c.caughtUp.Load() {
		return c.Replica.View(), nil
	}
	view, err := c.View(ctx, nil)
	if err == nil {
		c.caughtUp.Store(true)
	}
	return view, err
}
