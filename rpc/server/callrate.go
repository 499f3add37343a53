package server

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/callrate"
)

// recordsPerCall is how many listed records cost a controller about as much as one small call.
const recordsPerCall = 20

// callRates has two budgets for each user, so that a loop of squeue cannot starve the srun of the same user's running job.
type callRates struct {
	replica          Replica
	listings, others callrate.Limiter
}

func isListing(procedure string) bool {
	switch procedure {
	case apiv1connect.JobServiceWatchJobsProcedure, apiv1connect.GoodputServiceGetGoodputProcedure,
		apiv1connect.UsageServiceGetUsageReportProcedure, queryv1connect.JobSearchServiceSearchJobsProcedure:
		return true
	}
	return strings.Contains(procedure, "Service/List")
}

// callLimitOf returns the calls per second that a caller may make; 0 if there is no limit.
func (r *callRates) callLimitOf(caller *apiv1.Principal) uint32 {
	if caller.Kind != apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
		return 0
	}
	view := r.replica.View()
	limit := view.UserLimits().CallsPerS
	if limit == 0 || access.IsOperator(view, caller) {
		return 0
	}
	return limit
}

// limitCallRate is an interceptor that refuses the calls of a user beyond user_calls_per_s.
func (r *callRates) limitCallRate(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		caller := rpc.PrincipalOf(ctx)
		limit := r.callLimitOf(caller)
		if limit == 0 {
			return next(ctx, spec, stream)
		}
		budget := &r.others
		if isListing(spec.Procedure) {
			budget = &r.listings
			stream = chargedStream{stream, func(records int) { r.chargeListing(caller, records) }}
		}
		if wait := budget.Admit(time.Now(), caller.Uid, limit); wait > 0 {
			return refuseCallRate(caller, limit, wait)
		}
		return next(ctx, spec, stream)
	}
}

// refuseCallRate uses the reason BUSY, which the clients of earlier releases retry too.
func refuseCallRate(caller *apiv1.Principal, limit uint32, wait time.Duration) error {
	wait = (wait + time.Millisecond - 1).Truncate(time.Millisecond)
	return rpc.FromDetail(&apiv1.ErrorDetail{
		Reason: rpc.ReasonBusy, Subject: rpc.Caller(caller), RetryAfterMs: uint32(wait.Milliseconds()),
		Sentence: fmt.Sprintf("%s has exceeded the limit of %d calls per second (user_calls_per_s; %d listed records count as a call); "+
			"try again in %v, and poll less often or with a filter", rpc.Caller(caller), limit, recordsPerCall, wait),
	})
}

// chargeListing charges a caller for the records of an answer.
func (r *callRates) chargeListing(caller *apiv1.Principal, records int) {
	if limit := r.callLimitOf(caller); limit > 0 && records >= recordsPerCall {
		r.listings.Charge(time.Now(), caller.Uid, limit, records/recordsPerCall)
	}
}

// chargedStream reports how many records each response has.
type chargedStream struct {
	connect.ServerStream
	charge func(records int)
}

func (s chargedStream) Send(response any) error {
	if message, isMessage := response.(proto.Message); isMessage {
		records := 0
		for field, value := range message.ProtoReflect().Range {
			if field.IsList() && field.Kind() == protoreflect.MessageKind {
				records += value.List().Len()
			}
		}
		s.charge(records)
	}
	return s.ServerStream.Send(response)
}

// setRetryAfter is an interceptor that repeats the retry hint of a refusal in the HTTP header.
func setRetryAfter(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		if err == nil {
			return nil
		}
		info, hasInfo := connect.CallInfoForServerContext(ctx)
		if ms := errdetail.Of(err).GetRetryAfterMs(); hasInfo && ms > 0 {
			info.ResponseHeader().Set(rpc.RetryAfterHeader, strconv.FormatUint((uint64(ms)+999)/1000, 10))
		}
		return err
	}
}

func describeUserLimits(view *fsm.View) *apiv1.UserLimits {
	limits := view.UserLimits()
	return &apiv1.UserLimits{MaxActiveJobs: limits.MaxActiveJobs, MaxStoredMb: limits.MaxStoredMB, CallsPerS: limits.CallsPerS}
}
