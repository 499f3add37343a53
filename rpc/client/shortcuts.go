package client

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
)

// Transport returns what the client's services call through: it takes any procedure of the controllers' API.
func (c *Client) Transport() connect.Transport { return c.balance }

// tryViaAgent makes the first try of a call through the local agent, if the client does that. A long poll goes directly, because it
// would hold one of the user's few forwarding slots for its whole wait. So does a call with its own traceparent header.
func (u *unary) tryViaAgent(ctx context.Context) ([]byte, agentsocket.Outcome, error) {
	agent := u.balancer.agent.Load()
	isForwarded := agentsocket.IsForwarded(u.spec.Procedure) && len(u.request) <= agentsocket.MaxForwardedBytes
	if agent == nil || !isForwarded || u.wait > 0 || u.hasOwnTrace() {
		return nil, agentsocket.NotSent, nil
	}
	u.balancer.credentials.current(ctx) // keeps the tokens fresh for the time when the agent is away
	response, outcome, err := agent.Forward(ctx, u.spec.Procedure, u.request)
	if outcome != agentsocket.Answered {
		u.balancer.log.Debug("a call failed through the local agent", "procedure", u.spec.Procedure, "error", err)
		u.balancer.agent.Store(nil)
	}
	if response.Leader != "" {
		u.balancer.prefer(response.Leader)
	}
	return response.Message, outcome, err
}

func (b *balancer) newSubmissionStream(address string) *callstream.Client {
	return &callstream.Client{Transport: b.transport, URL: b.scheme + "://" + address + apiv1connect.JobServiceSubmitJobsProcedure}
}

// tryOnStream makes one try of a submission on the controller's call stream. If none is open, sent is false.
func (u *unary) tryOnStream(ctx context.Context, t *target, headers *connect.Header) (result callstream.Result, sent bool) {
	speaksHTTP2 := u.balancer.scheme == "https"
	if u.spec.Procedure != apiv1connect.JobServiceSubmitJobsProcedure || !speaksHTTP2 {
		return result, false
	}
	// The stream's calls do not pass the lineageTransport.
	if incarnation := u.balancer.lineage.restored.Load(); incarnation > 0 {
		headers.Set(rpc.LineageHeader, rpc.Lineage{Incarnation: incarnation}.String())
	}
	result = t.submissions.Call(ctx, headers, u.request)
	return result, !errors.Is(result.Err, callstream.ErrNoStream)
}
