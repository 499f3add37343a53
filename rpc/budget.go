package rpc

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc/internal/budget"
)

const (
	// freeRequestBytes of each request are not charged to the budget; MaxUserCalls bounds their sum. An ordinary submission fits.
	freeRequestBytes = 16 << 10
	// freeFilePieceBytes fits a piece of sbcast, which does not repeat a refused one.
	freeFilePieceBytes = 256<<10 + freeRequestBytes
	// budgetRetryMs is about how long a large request is held. The header counts in whole seconds.
	budgetRetryMs, budgetRetryHeader = 500, "1"
)

// MeterRequests lets a Guard behind it bound the bytes of users' requests that are in memory at a time. Controllers and nodes are
// not metered, so that no user can delay them.
func MeterRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if isHost := request.TLS != nil && len(request.TLS.VerifiedChains) > 0; !isHost {
			request = budget.Meter(w, request)
		}
		next.ServeHTTP(w, request)
	})
}

// chargeToCaller charges a metered request to its caller until the call ends. It refuses with BUSY and a delay, which the clients
// of every release retry.
func (g *Guard) chargeToCaller(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		claim := budget.ClaimOf(ctx)
		if claim == nil {
			return next(ctx, spec, stream)
		}
		caller := PrincipalOf(ctx)
		owner, free := budget.Anonymous, int64(freeRequestBytes)
		if caller.Kind == user {
			owner = budget.Owner(caller.Uid)
		}
		if spec.Procedure == nodev1connect.NodeServicePutFileProcedure {
			free = freeFilePieceBytes
		}
		claim.Bind(&g.requestBytes, owner, free)
		defer claim.Release()
		err := next(ctx, spec, stream)
		refusal, isRefused := errors.AsType[budget.Refusal](err)
		if !isRefused {
			return err
		}
		if info, ok := connect.CallInfoForServerContext(ctx); ok {
			info.ResponseHeader().Set(RetryAfterHeader, budgetRetryHeader)
		}
		return FromDetail(&apiv1.ErrorDetail{Reason: ReasonBusy, Subject: Caller(caller), Sentence: refusal.Error(), RetryAfterMs: budgetRetryMs})
	}
}
