package client

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
)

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
