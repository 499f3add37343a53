package client

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// firstMessageTimeout is how long a controller may take to send the first message of a stream: it sends one at once,
// even if nothing has changed.
const firstMessageTimeout = 3 * time.Second

// serverStream is the stream of one server-streaming call. Controllers are tried in order until one sends a first
// message; from then on the stream is that controller's, and its end is the caller's to handle.
type serverStream struct {
	balancer *balancer
	ctx      context.Context
	spec     connect.Spec
	request  *frame
	inner    connect.ClientStream
	cancel   context.CancelFunc
}

func (s *serverStream) SendHeaders() error { return nil }
func (s *serverStream) CloseSend() error   { return nil }

func (s *serverStream) Close() error {
	if s.cancel != nil {
		s.cancel()
	}
	if s.inner != nil {
		return s.inner.Close()
	}
	return nil
}

func (s *serverStream) Send(msg any) error {
	data, err := encodeRequest(msg)
	if err != nil {
		return err
	}
	s.request = &frame{data: data}
	return nil
}

func (s *serverStream) Receive(msg any) error {
	if s.inner != nil {
		return s.inner.Receive(msg)
	}
	var said failures
	var noQuorum error
	unimplemented := 0
	renewed := false
	giveUp := time.Now().Add(s.balancer.timeout)
	order := s.balancer.order()
	for i := 0; i < len(order); i++ {
		t := order[i]
		tokens := s.balancer.credentials.current(s.ctx)
		err := s.open(t, tokens.controllers, msg)
		if err == nil || errors.Is(err, io.EOF) {
			return err
		}
		if cause := s.ctx.Err(); cause != nil {
			return cause
		}
		if errdetail.IsThrottled(err) {
			if !errdetail.AwaitRetry(s.ctx, err, giveUp) {
				return rpc.Local(err)
			}
			i--
			continue
		}
		if errdetail.Reason(err) == rpc.ReasonNoQuorum {
			noQuorum = err
		}
		said.add(t.address, err)
		switch judge(err) {
		case final:
			// During a rolling upgrade another controller may have the procedure.
			if connect.CodeOf(err) == connect.CodeUnimplemented && unimplemented < len(order)-1 {
				unimplemented++
				continue
			}
			return rpc.Local(err)
		case renew:
			if renewed || s.balancer.credentials.renew(s.ctx, tokens, (*voucher).insist) != nil {
				return rpc.Local(err)
			}
			renewed = true
			i--
		case again, wrongPeer:
		}
	}
	s.balancer.relocate(s.ctx) // for the caller's next try
	if noQuorum != nil {
		return rpc.Local(noQuorum)
	}
	return rpc.Refuse(connect.CodeUnavailable, "NO_ANSWER", strings.TrimPrefix(s.spec.Procedure, "/"),
		"no controller accepted the stream ("+said.String()+"); the request is read-only and safe to retry")
}

// open begins the stream at one controller and waits for its first message.
func (s *serverStream) open(t *target, token string, msg any) error {
	ctx, cancel := context.WithCancel(s.ctx)
	ctx, info := newTryContext(ctx)
	authorize(info, token)
	late := time.AfterFunc(firstMessageTimeout, cancel)
	stream, err := t.client.CallServerStream(ctx, s.spec, s.request)
	if err == nil {
		err = stream.Receive(msg)
	}
	if !late.Stop() && s.ctx.Err() == nil {
		err = connect.NewError(connect.CodeUnavailable, errSilent.Error())
	}
	if err != nil {
		cancel()
		if stream != nil {
			err = errors.Join(err, stream.Close())
		}
		return err
	}
	s.inner, s.cancel = stream, cancel
	return nil
}
