package rpc

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/jwtform"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// Reasons for which a service token or an OIDC token is not accepted, besides ReasonTokenExpired and ReasonUnauthenticated.
const (
	// ReasonTokenRevoked: the service token, or the one that created it, was revoked.
	ReasonTokenRevoked = "TOKEN_REVOKED"
	// ReasonTokenSuspended: the cluster was restored since the service token was created.
	ReasonTokenSuspended = "TOKEN_SUSPENDED"
	// ReasonTokenOrphaned: the service token's creator could not create it today.
	ReasonTokenOrphaned = "TOKEN_ORPHANED"
	// ReasonIdentityUnavailable: the OIDC issuer or the name service does not answer.
	ReasonIdentityUnavailable = "IDENTITY_UNAVAILABLE"
)

// tokenRecheckInterval is how long a call that sends nothing may outlive its token. A check reads only the local state.
const tokenRecheckInterval = time.Second

// ExternalTokens checks service tokens and OIDC tokens. Errors are refusals.
type ExternalTokens interface {
	// Authenticate returns the caller of a procedure. It accepts no token whose revocation was acknowledged before.
	Authenticate(ctx context.Context, token, procedure string) (*apiv1.Principal, error)
	// Recheck refuses a token that has ended as far as this server knows. It asks no other controller.
	Recheck(ctx context.Context, token string) error
}

func (g *Guard) isExternalToken(token string) bool {
	return g.External != nil && (tokentext.IsServiceToken(token) || tokentext.IsJWT(token))
}

func bearerToken(header string) string { return jwtform.Unwrap(strings.TrimPrefix(header, "Bearer ")) }

// authenticateBearer returns the caller whom an Authorization header names; nobody if it is empty.
func (g *Guard) authenticateBearer(ctx context.Context, header, procedure string) (*apiv1.Principal, Credential, error) {
	if header == "" {
		return nobody, Credential{}, nil
	}
	token, ok := strings.CutPrefix(header, "Bearer ")
	if !ok {
		return nil, Credential{}, Refuse(connect.CodeUnauthenticated, ReasonUnauthenticated, "", "the Authorization header is not of the form “Bearer TOKEN”")
	}
	if g.isExternalToken(token) {
		principal, err := g.External.Authenticate(ctx, jwtform.Unwrap(token), procedure)
		return principal, Credential{}, Local(err)
	}
	principal, signer, err := g.Verifier.verifySigned(token)
	if errors.Is(err, ErrTokenExpired) {
		return nil, Credential{}, Refuse(connect.CodeUnauthenticated, ReasonTokenExpired, "", err.Error()+"; ask the agent for a new one")
	} else if err != nil {
		return nil, Credential{}, Refuse(connect.CodeUnauthenticated, ReasonUnauthenticated, "", "the token is not accepted: "+err.Error())
	}
	return principal, signer, nil
}

// AuthenticateRequest returns the user whose bearer token a plain HTTP request carries. Errors are refusals.
func (g *Guard) AuthenticateRequest(request *http.Request) (*apiv1.Principal, error) {
	ctx, header := request.Context(), request.Header.Get("Authorization")
	if header == "" {
		return nil, Refuse(connect.CodeUnauthenticated, ReasonUnauthenticated, request.URL.Path,
			"the request is not authenticated: send a token from `muster token create` as “Authorization: Bearer TOKEN”")
	}
	principal, signer, err := g.authenticateBearer(ctx, header, request.URL.Path)
	if err != nil {
		return nil, err
	}
	if g.Hosts != nil && signer.Name != "" {
		if err := g.Hosts.CheckCredential(ctx, signer); err != nil {
			return nil, err
		}
	}
	return principal, nil
}

// WhileTokenHolds returns a context that is cancelled, with the refusal as its cause, soon after the service token or OIDC token
// in an Authorization header has ended. stop must be called.
func (g *Guard) WhileTokenHolds(parent context.Context, header string) (ctx context.Context, stop func()) {
	token := bearerToken(header)
	ctx, cancel := context.WithCancelCause(parent)
	var watcher sync.WaitGroup
	if g.isExternalToken(token) {
		watcher.Go(func() { cancel(g.awaitTokenEnd(ctx, token)) })
	}
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

// awaitTokenEnd returns nil if ctx ends first.
func (g *Guard) awaitTokenEnd(ctx context.Context, token string) error {
	ticker := time.NewTicker(tokenRecheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		if err := g.External.Recheck(ctx, token); err != nil {
			return err
		}
	}
}

// endWithToken ends the streams and waiting reads of a caller whose service token or OIDC token ends. Writes are left to Apply,
// so that their outcome is known.
func (g *Guard) endWithToken(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		isUnary := spec.StreamType == connect.StreamTypeUnary
		if !IsExternal(PrincipalOf(ctx)) || (isUnary && spec.IdempotencyLevel != connect.IdempotencyNoSideEffects) {
			return next(ctx, spec, stream)
		}
		info, _ := connect.CallInfoForServerContext(ctx) // the token came from there
		header := info.RequestHeader().Get("Authorization")
		token := bearerToken(header)
		held, stop := g.WhileTokenHolds(ctx, header)
		defer stop()
		check := func() error { return g.External.Recheck(ctx, token) }
		if !isUnary { // a controller that is cut off could otherwise go on relaying what nodes send
			check = func() error {
				_, err := g.External.Authenticate(ctx, token, spec.Procedure)
				return err
			}
		}
		err := next(held, spec, revocableStream{ServerStream: stream, check: check})
		if refusal := context.Cause(held); errdetail.Of(refusal) != nil && (err != nil || !isUnary) {
			return refusal
		}
		return err
	}
}

// routeAuthenticationTimeout bounds the check of a token, which may ask an OIDC issuer. It is below Prometheus's default of 10 s for
// a scrape, so that the scraper learns the cause.
const routeAuthenticationTimeout = 5 * time.Second

// RequireCredential guards a plain HTTP route that every caller with a token may read.
func (g *Guard) RequireCredential(serve func(http.ResponseWriter, *http.Request, *apiv1.Principal)) http.HandlerFunc {
	return func(w http.ResponseWriter, request *http.Request) {
		ctx, cancel := context.WithTimeout(request.Context(), routeAuthenticationTimeout)
		defer cancel()
		principal, err := g.AuthenticateRequest(request.WithContext(ctx))
		if err == nil {
			serve(w, request, principal)
			return
		}
		switch connect.CodeOf(err) {
		case connect.CodeUnauthenticated:
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, errdetail.Sentence(err), http.StatusUnauthorized)
		case connect.CodePermissionDenied:
			http.Error(w, errdetail.Sentence(err), http.StatusForbidden)
		default:
			http.Error(w, "the token cannot be checked: "+errdetail.Sentence(err), http.StatusServiceUnavailable)
		}
	}
}
