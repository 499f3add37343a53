package core

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// OnLeader runs an action on the leader: here if this controller leads, through the leader's service otherwise. Each try
// is abandoned when leader or term change. While no leader is known it waits. again decides whether an error allows
// another try; without a deadline of the caller the default holds.
func (c *Controller) OnLeader(ctx context.Context, what string, again func(error) bool,
	here func(context.Context) error, there func(context.Context, PeerClient) error) error {
	ctx, cancel := WithDeadline(ctx)
	defer cancel()
	var last error
	var sent error // the first error after which something may have been written
	for {
		changed := c.Replica.LeaderChanged() // before Leader, so that no change is missed
		leader, service := c.Peers.FindLeader(ctx)
		var err error
		switch {
		case leader.IsSelf:
			err = here(ctx)
		case service != nil:
			err = c.abandonable(ctx, changed, func(ctx context.Context) error { return there(ctx, service) })
		default:
			err = errNoLeader
		}
		if err == nil {
			return nil
		}
		if sent == nil && what != ARead && !c.unsent(err) {
			sent = err
		}
		if ctx.Err() != nil {
			return c.noLeader(what, sent, last, err)
		}
		if !again(err) {
			return c.Translate(err)
		}
		last = err
		if sent == nil { // a later "no leader" does not make it certain that nothing was written
			if refusal := c.withoutQuorum(); refusal != nil {
				return refusal
			}
		}
		wait := retryPause
		if leader.ID == "" {
			wait = quorumCheck // it ends when there is a leader; by then it may be known that there can't be one
		}
		if !wake.SleepOrWake(ctx, wait, changed) {
			return c.noLeader(what, sent, last, err)
		}
	}
}

// abandonable runs f with a context that also ends when leader or term change: a deposed or paused leader does not
// answer.
func (c *Controller) abandonable(ctx context.Context, changed <-chan struct{}, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	watcher := make(chan struct{})
	go func() { // waited for below
		defer close(watcher)
		select {
		case <-changed:
			cancel(errAbandoned)
		case <-done:
		}
	}()
	err := f(ctx)
	close(done)
	<-watcher
	if err != nil && errors.Is(context.Cause(ctx), errAbandoned) {
		return errAbandoned
	}
	return err
}

var (
	errNoLeader  = errors.New("no leader is known")
	errAbandoned = errors.New("the leader changed before it answered")
)

// unsent are the errors after which nothing was written: another try is always safe.
func (c *Controller) unsent(err error) bool {
	if errors.Is(err, errNoLeader) || errors.Is(err, replica.ErrNotLeader) ||
		c.ErrNotLeading != nil && errors.Is(err, c.ErrNotLeading) {
		return true
	}
	switch errdetail.Reason(err) {
	case rpc.ReasonNotLeader, rpc.ReasonNoLeader, rpc.ReasonNoQuorum, rpc.ReasonShuttingDown:
		return true
	}
	return false
}

// unclear are the errors after which something may have been written: another try needs a request id, or a command that
// may be applied twice.
func unclear(err error) bool {
	if errors.Is(err, errAbandoned) || errors.Is(err, replica.ErrOutcomeUnknown) {
		return true
	}
	detail := errdetail.Of(err)
	if detail != nil {
		return detail.Reason == rpc.ReasonOutcomeUnknown
	}
	// An error of a peer without a detail is a broken connection or a process that died.
	var e *connect.Error
	return errors.As(err, &e)
}

// isLeaderlessAndFull reports whether full disks may be why no leader is known. If all are full, each new leader steps down at once,
// and a caller who waited for one would learn nothing.
func (c *Controller) isLeaderlessAndFull(err error) bool {
	return errors.Is(err, errNoLeader) && c.Replica.DiskFull() && c.withoutQuorum() == nil
}

// MayRetry is OnLeader's test for an action that may be done twice.
func (c *Controller) MayRetry(err error) bool { return c.unsent(err) || unclear(err) }

// detailedError is a refusal by the scheduler.
type detailedError interface{ ErrorDetail() *apiv1.ErrorDetail }

// Translate turns errors of the replica and of control into refusals.
func (c *Controller) Translate(err error) error {
	name := c.Self.GetName()
	var refusal detailedError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refusal):
		return rpc.FromDetail(refusal.ErrorDetail())
	case errors.Is(err, replica.ErrNotLeader), c.ErrNotLeading != nil && errors.Is(err, c.ErrNotLeading):
		return c.RefuseAsFollower()
	case errors.Is(err, replica.ErrOutcomeUnknown), errors.Is(err, errAbandoned):
		return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonOutcomeUnknown, "",
			"leadership changed while the request was being committed: it may or may not take effect. Check, or repeat it with the same request id")
	case errors.Is(err, replica.ErrQuarantined):
		return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonQuarantined, "controller "+name, err.Error())
	case errors.Is(err, replica.ErrDiskFull), c.isLeaderlessAndFull(err):
		return rpc.Refuse(connect.CodeResourceExhausted, rpc.ReasonDiskFull, "controller "+name,
			fmt.Sprintf("the disk of controller %s is full, so nothing new can be stored: an operator must free space in its data directory", name))
	case errors.Is(err, replica.ErrBusy):
		return rpc.Refuse(connect.CodeResourceExhausted, rpc.ReasonBusy, "controller "+name, err.Error()+"; try again in a moment")
	case errors.Is(err, replica.ErrTooLarge):
		return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonTooLarge, "", err.Error())
	case errors.Is(err, replica.ErrClosed):
		return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonShuttingDown, "controller "+name, "controller "+name+" is shutting down")
	}
	return rpc.Local(err)
}

// RefuseAsFollower says who leads instead, if that is known.
func (c *Controller) RefuseAsFollower() error {
	detail := &apiv1.ErrorDetail{Reason: rpc.ReasonNotLeader, Subject: "controller " + c.Self.GetName(),
		LeaderAddress: c.LeaderAddress(), Sentence: fmt.Sprintf("controller %s is not the leader", c.Self.GetName())}
	if detail.LeaderAddress != "" {
		detail.Sentence += "; try the leader at " + detail.LeaderAddress
	}
	return rpc.WithDetail(connect.CodeFailedPrecondition, detail)
}

// ARead is what OnLeader does for reads, which change nothing: whether they were answered is never in doubt.
const ARead = "a read"

// noLeader is what a caller is told whose deadline passed. Sent is the error after which something may have been written, if any.
func (c *Controller) noLeader(what string, sent, last, err error) error {
	switch {
	case sent != nil:
		last = sent
	case last == nil:
		last = err
	}
	if sent == nil {
		return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonNoLeader, "controller "+c.Self.GetName(), fmt.Sprintf(
			"controller %s found no leader for %s in time (%s); a quorum of controllers must be up and connected: see `muster cluster`",
			c.Self.GetName(), what, errdetail.Sentence(last)))
	}
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonOutcomeUnknown, "controller "+c.Self.GetName(), fmt.Sprintf(
		"the leader did not answer %s in time (%s): it may or may not take effect. Check, or repeat it with the same request id",
		what, errdetail.Sentence(last)))
}
