package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/bounded"
	"github.com/muster-hpc/muster/rpc/internal/budget"
)

// Guard is what stands in front of every handler.
type Guard struct {
	// Verifier checks tokens.
	Verifier *Verifier
	// External checks service tokens and OIDC tokens. Nil: they are not accepted.
	External ExternalTokens
	// Settings returns the settings in force, which name the operators. Nil: only uid 0 is one.
	Settings func() *apiv1.Settings
	// Operator tells who else is an operator, besides those whom the settings name. Nil: nobody.
	Operator func(*apiv1.Principal) bool
	// CatchUp waits until Settings and Operator reflect all that is committed. Nil: they always do.
	CatchUp func(context.Context) error
	// Hosts knows removed and untrusted hosts. Nil: there are none.
	Hosts HostRules
	// IsStopping reports whether a host is the machine of a pool and is being handed back. Nil: none is.
	IsStopping func(host string) bool
	// Refuse is asked first; an error ends the call. Nil: none.
	Refuse func(procedure string) error
	// Observer is told of every call. Nil: none.
	Observer CallObserver
	// Log gets panics, internal errors and denied calls.
	Log *slog.Logger

	userCalls    atomic.Int64
	requestBytes budget.Budget
	denials      denialLog

	mu sync.Mutex
	// each counts the calls of users who are no operators, by uid.
	each map[uint32]int64
}

// enter counts a call of a user; leave must be called when it ends. An error says that there are too many.
func (g *Guard) enter(procedure string, p *apiv1.Principal, operator bool) (leave func(), err error) {
	if g.userCalls.Add(1) > MaxUserCalls {
		g.userCalls.Add(-1)
		return nil, Refuse(connect.CodeResourceExhausted, ReasonBusy, procedure,
			fmt.Sprintf("this server is already handling %d user requests; try again in a moment", MaxUserCalls))
	}
	if operator {
		return func() { g.userCalls.Add(-1) }, nil
	}
	const share = MaxUserCalls / UserShare
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.each[p.Uid] >= share {
		g.userCalls.Add(-1)
		return nil, Refuse(connect.CodeResourceExhausted, ReasonBusy, procedure,
			fmt.Sprintf("this server is already handling %d requests from %s, the limit for one user; try again when some have finished", share, Caller(p)))
	}
	if g.each == nil {
		g.each = make(map[uint32]int64)
	}
	g.each[p.Uid]++
	return func() {
		g.userCalls.Add(-1)
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.each[p.Uid]--; g.each[p.Uid] == 0 {
			delete(g.each, p.Uid)
		}
	}, nil
}

// Interceptor returns the server interceptor: it recovers panics, finds out who calls, looks into the authorisation
// table, and makes every error fit for the wire. Handlers find the caller by PrincipalOf.
func (g *Guard) Interceptor() connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		next = g.endWithToken(g.chargeToCaller(next))
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) (err error) {
			if g.Observer != nil {
				defer g.observeCall(spec, time.Now(), &err)
			}
			defer func() {
				if cause := recover(); cause != nil {
					g.Log.Error("a handler panicked", "procedure", spec.Procedure, "panic", cause, "stack", string(debug.Stack()))
					err = Refuse(connect.CodeInternal, ReasonInternal, spec.Procedure,
						"internal error; see the log of the controller or agent that handled the request")
				}
			}()
			if g.Refuse != nil {
				if err := g.Refuse(spec.Procedure); err != nil {
					return err
				}
			}
			principal, credential, err := g.authenticate(ctx, spec.Procedure)
			defer func() { g.noteDenial(ctx, spec.Procedure, principal, credential, err) }()
			if err != nil {
				return err
			}
			if stream, err = g.checkCredential(ctx, spec, stream, credential); err != nil {
				return err
			}
			operator, err := g.authorizeOnCurrentState(ctx, spec.Procedure, principal)
			if err != nil {
				return err
			}
			if principal.Kind == apiv1.PrincipalKind_PRINCIPAL_KIND_USER {
				leave, err := g.enter(spec.Procedure, principal, operator)
				if err != nil {
					return err
				}
				defer leave()
			}
			return g.wire(spec, next(WithPrincipal(ctx, principal), spec, stream))
		}
	}
}

// authenticate finds out who calls: by the certificate of the connection if it has one, otherwise by the token. A
// controller or node that sends a token as well acts as itself. Without either the principal is nobody.
func (g *Guard) authenticate(ctx context.Context, procedure string) (*apiv1.Principal, Credential, error) {
	if info, ok := connecthttp.ServerInfoForContext(ctx); ok {
		name, role, ok, err := PeerOfConnection(info.TLS())
		if err != nil {
			return nil, Credential{}, Refuse(connect.CodeUnauthenticated, ReasonUnauthenticated, "", "the certificate is not usable: "+err.Error())
		}
		if ok {
			kind := node
			if role == RoleController {
				kind = member
			}
			cert := info.TLS().PeerCertificates[0]
			credential := Credential{Name: name, Role: role, Key: KeyFingerprint(cert), NotBefore: cert.NotBefore}
			return &apiv1.Principal{Kind: kind, Name: name}, credential, nil
		}
	}
	info, ok := connect.CallInfoForServerContext(ctx)
	if !ok {
		return nobody, Credential{}, nil
	}
	return g.authenticateBearer(ctx, info.RequestHeader().Get("Authorization"), procedure)
}

// wire makes an error fit for the wire: it always carries a detail, by which clients tell an answer from a broken
// connection.
func (g *Guard) wire(spec connect.Spec, err error) error {
	if err == nil {
		return nil
	}
	if excess, ok := errors.AsType[*bounded.Error](err); ok {
		return Refuse(connect.CodeInvalidArgument, ReasonTooMany, excess.What, excess.Error())
	}
	local := Local(err)
	code := connect.CodeOf(local)
	if code == connect.CodeInternal {
		g.Log.Error("a call failed", "procedure", spec.Procedure, "error", err)
	}
	if errdetail.Of(local) != nil {
		return local
	}
	// What connect says of a request that it could not read.
	switch text := errdetail.Sentence(local); {
	case errors.Is(err, bounded.ErrTooLarge), code == connect.CodeResourceExhausted && strings.Contains(text, "larger than configured max"):
		return Refuse(connect.CodeInvalidArgument, ReasonRequestTooLarge, spec.Procedure,
			fmt.Sprintf("the request has more than %d bytes, which is the limit: split it, or upload scripts and environments in pieces", MaxRequestBytes))
	case code == connect.CodeInvalidArgument && strings.Contains(text, "unmarshal message"):
		return Refuse(connect.CodeInvalidArgument, ReasonRequestMalformed, spec.Procedure,
			"the request body is not a valid message for "+strings.TrimPrefix(spec.Procedure, "/")+": it must be encoded as its Content-Type says, with the fields of the API's schema ("+text+")")
	}
	reason := ReasonInternal
	if code != connect.CodeInternal {
		reason = strings.ToUpper(code.String())
	}
	return WithDetail(code, &apiv1.ErrorDetail{Reason: reason, Subject: spec.Procedure, Sentence: errdetail.Sentence(local)})
}

// FinishedCall describes a call that was answered or refused.
type FinishedCall struct {
	// Procedure is one that the server has registered, such as "/muster.api.v1.JobService/GetJob".
	Procedure string
	// Code is the name of the Connect error code, or "ok".
	Code     string
	IsStream bool
	Took     time.Duration
}

// CallObserver is told of every call that reaches a Guard. It must not wait.
type CallObserver interface {
	CallFinished(FinishedCall)
}

// observeCall is deferred, so it takes the address of the call's result.
func (g *Guard) observeCall(spec connect.Spec, began time.Time, result *error) {
	call := FinishedCall{Procedure: spec.Procedure, Code: "ok", IsStream: spec.StreamType != connect.StreamTypeUnary, Took: time.Since(began)}
	if *result != nil {
		call.Code = connect.CodeOf(*result).String()
	}
	g.Observer.CallFinished(call)
}
