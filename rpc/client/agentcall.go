package client

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"

	"connectrpc.com/connect/v2"
)

// agentCall is a call to an agent with one request, as all calls of NodeService are. If the agent refuses the token, as it
// does once the CA behind the token is retired, the call is made once more with a new token.
type agentCall struct {
	credentials *credentials
	ctx         context.Context
	spec        connect.Spec
	next        connect.ClientFunc

	tokens   tokens
	request  any
	answered bool

	// mu guards what Close uses, which may run beside Receive.
	mu     sync.Mutex
	stream connect.ClientStream
	closed bool
}

// interceptor adds the token for agents to calls to them, which are not balanced.
func (c *credentials) interceptor() connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			call := &agentCall{credentials: c, ctx: ctx, spec: spec, next: next}
			if err := call.open(); err != nil {
				return nil, err
			}
			return call, nil
		}
	}
}

func (a *agentCall) open() error {
	a.tokens = a.credentials.current(a.ctx)
	if info, ok := connect.CallInfoForClientContext(a.ctx); ok {
		authorize(info, a.tokens.agents)
	}
	stream, err := a.next(a.ctx, a.spec)
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return errors.Join(net.ErrClosed, stream.Close())
	}
	a.stream = stream
	return nil
}

func (a *agentCall) SendHeaders() error { return a.stream.SendHeaders() }
func (a *agentCall) CloseSend() error   { return a.stream.CloseSend() }

func (a *agentCall) Send(msg any) error {
	a.request = msg
	return a.stream.Send(msg)
}

func (a *agentCall) Receive(msg any) error {
	err := a.stream.Receive(msg)
	first := !a.answered
	a.answered = true
	if !first || err == nil || judge(err) != renew {
		return err
	}
	if a.credentials.renew(a.ctx, a.tokens, (*voucher).vouch) != nil {
		return err
	}
	_ = a.stream.Close() // it has failed already
	if err := a.resend(); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return a.stream.Receive(msg)
}

func (a *agentCall) resend() error {
	if err := a.open(); err != nil {
		return err
	}
	if err := a.stream.Send(a.request); err != nil {
		return err
	}
	return a.stream.CloseSend()
}

func (a *agentCall) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	return a.stream.Close()
}
