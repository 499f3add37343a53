package agentsocket

import (
	"context"
	"errors"
	"net"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// ReasonNotForwarded: the agent has sent nothing to a controller. The caller should call the controllers itself.
	ReasonNotForwarded = "NOT_FORWARDED"
	// MaxForwardedBytes bounds a request that an agent forwards, because the agent holds it in memory. An ordinary script and environment fit.
	MaxForwardedBytes = 256 << 10
	// ForwardPatience is how long a caller waits for a forwarded call's first byte before it calls the controllers itself. Like the
	// client's HedgeAfter, it outlasts a slow commit.
	ForwardPatience = 750 * time.Millisecond
	// ClusterHeader names the cluster in the response to a forwarded call, and in that to Vouch.
	ClusterHeader = "Muster-Cluster"
)

// IsForwarded reports whether an agent forwards a procedure to a controller. These are the short unary calls of everyday commands.
// Streams and the administration of the cluster always use a connection of their own.
func IsForwarded(procedure string) bool {
	switch procedure {
	case apiv1connect.JobServiceSubmitJobsProcedure,
		apiv1connect.JobServiceCancelJobsProcedure,
		apiv1connect.JobServiceUpdateJobProcedure,
		apiv1connect.JobServiceGetJobProcedure,
		apiv1connect.JobServiceListJobsProcedure,
		apiv1connect.JobServiceCreateStepProcedure,
		apiv1connect.JobServiceGetStepProcedure,
		apiv1connect.JobServiceGetRolesProcedure,
		apiv1connect.JobServicePublishOutputsProcedure,
		apiv1connect.JobServiceGetOutputsProcedure,
		apiv1connect.ClusterServiceListNodesProcedure,
		apiv1connect.ClusterServiceGetClusterProcedure,
		apiv1connect.ConfigurationServiceGetConfigurationProcedure,
		apiv1connect.AccountServiceListAccountsProcedure,
		apiv1connect.AccountServiceListSharesProcedure,
		apiv1connect.AccountServiceListPrioritiesProcedure,
		apiv1connect.ReservationServiceListReservationsProcedure,
		apiv1connect.PlanServiceListStartsProcedure,
		apiv1connect.PlanServiceExplainJobProcedure,
		apiv1connect.PlanServiceTryJobProcedure,
		apiv1connect.CheckpointServiceListCheckpointsProcedure,
		apiv1connect.CheckpointServiceCommitCheckpointProcedure,
		apiv1connect.GoodputServiceGetGoodputProcedure:
		return true
	}
	return false
}

// Outcome says what became of a try through the agent.
type Outcome int

const (
	// Answered: a controller has answered, with a response or a refusal that another try would not change.
	Answered Outcome = iota
	// NotSent: the request has had no effect, and should go to the controllers directly.
	NotSent
	// Unknown: the request should go to the controllers directly, and may already have taken effect.
	Unknown
)

// Forward tries a call through the agent. The response and the error mean something only if the outcome is Answered.
// A throttled call is repeated as its hint says, until the deadline of ctx or else for the environment's timeout. Calling the
// controllers directly would only add a TLS handshake to their load.
func (c *Client) Forward(ctx context.Context, procedure string, request []byte) (Response, Outcome, error) {
	if !IsForwarded(procedure) || len(request) > MaxForwardedBytes {
		return Response{}, NotSent, nil
	}
	giveUp, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		timeout, _ := TimeoutFromEnvironment()
		giveUp = time.Now().Add(timeout)
	}
	for {
		response, err := c.call(ctx, procedure, request, ForwardPatience)
		if !errdetail.AwaitRetry(ctx, err, giveUp) {
			return response, judgeForward(err), err
		}
	}
}

func judgeForward(err error) Outcome {
	if err == nil || errdetail.IsThrottled(err) {
		return Answered
	}
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		return NotSent
	}
	reason, code := errdetail.Reason(err), connect.CodeOf(err)
	switch {
	case reason == "" && code == connect.CodeUnimplemented: // an older agent or controller
		return NotSent
	case reason == ReasonNotForwarded, errdetail.HadNoEffect(reason):
		return NotSent
	case reason == "", errdetail.IsTransient(reason), code == connect.CodeDeadlineExceeded, code == connect.CodeCanceled:
		return Unknown
	}
	return Answered
}
