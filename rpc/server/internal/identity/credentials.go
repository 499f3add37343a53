package identity

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/oidcauth"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

const (
	// MetricsPath is the route of scrapes, which are authenticated without a quorum if need be.
	MetricsPath = "/metrics"
	// scrapeQuorumWait covers an election, and leaves most of Prometheus's default timeout of 10 s.
	scrapeQuorumWait = 2 * time.Second
)

// externalTokens is rpc.ExternalTokens by the replicated state.
type externalTokens struct {
	core *core.Controller
	oidc oidcauth.Verifier
}

// Authenticate judges a token by the newest state, which costs a round trip to the quorum. Two cases do without: a token that has
// ended for good, and a submission on the leader, because Apply checks its token again.
func (e *externalTokens) Authenticate(ctx context.Context, token, procedure string) (*apiv1.Principal, error) {
	if tokentext.IsServiceToken(token) {
		principal, err := authenticateServiceToken(ctx, e.core.Replica.View(), token)
		hasEnded := errdetail.Reason(err) == rpc.ReasonTokenRevoked || errdetail.Reason(err) == rpc.ReasonTokenExpired
		isLeftToApply := err == nil && procedure == apiv1connect.JobServiceSubmitJobsProcedure && e.core.Replica.Leader().IsSelf
		if hasEnded || isLeftToApply {
			return principal, err
		}
	}
	if procedure == MetricsPath {
		return e.authenticateIn(ctx, e.viewForScrape(ctx), token)
	}
	view, err := e.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	return e.authenticateIn(ctx, view, token)
}

// viewForScrape falls back to this controller's own state, so that alerts can tell a lost quorum from dead controllers. A
// controller without a quorum reports only on itself.
func (e *externalTokens) viewForScrape(ctx context.Context) *fsm.View {
	ctx, cancel := context.WithTimeout(ctx, scrapeQuorumWait)
	defer cancel()
	if view, err := e.core.View(ctx, nil); err == nil {
		return view
	}
	return e.core.Replica.View()
}

func (e *externalTokens) Recheck(ctx context.Context, token string) error {
	_, err := e.authenticateIn(ctx, e.core.Replica.View(), token)
	return err
}

func (e *externalTokens) authenticateIn(ctx context.Context, view *fsm.View, token string) (*apiv1.Principal, error) {
	if tokentext.IsServiceToken(token) {
		return authenticateServiceToken(ctx, view, token)
	}
	return e.authenticateOidc(ctx, view, token)
}

// findToken returns the service token, link or login that has a text, or nil.
func findToken(view *fsm.View, text string) *apiv1.ServiceToken {
	hash := tokentext.Hash(text)
	token := access.ServiceToken(view, access.ServiceTokenID(hash))
	if subtle.ConstantTimeCompare(token.GetSecretSha256(), hash[:]) != 1 {
		return nil
	}
	return token
}

func authenticateServiceToken(ctx context.Context, view *fsm.View, text string) (*apiv1.Principal, error) {
	token := findToken(view, text)
	switch {
	case token == nil:
		return nil, refuseToken("this cluster does not know it; create one with `muster token create`")
	case access.IsConsoleLink(token), access.IsConsoleLogin(token) && !isInProcess(ctx):
		return nil, refuseToken("it belongs to the web console; create one with `muster token create`")
	}
	caller, err := checkedCaller(view, access.PrincipalOfToken(token))
	if err == nil {
		err = checkTokenUser(nss.System, token)
	}
	if err != nil {
		return nil, err
	}
	return caller, nil
}

func (e *externalTokens) verifyOidc(ctx context.Context, view *fsm.View, token string) (identity oidcauth.Identity, err error) {
	settings := view.Settings().GetOidc()
	if settings == nil {
		return identity, refuseToken("it is a JWT, and the cluster has no settings.oidc; use a token from `muster token create`")
	}
	identity, err = e.oidc.Verify(ctx, settings, token)
	switch {
	case errors.Is(err, oidcauth.ErrUnavailable):
		return identity, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonIdentityUnavailable, settings.Issuer,
			strings.ToValidUTF8(err.Error(), "?")+"; try again later, or use a service token")
	case errors.Is(err, oidcauth.ErrExpired):
		return identity, rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonTokenExpired, "", err.Error()+"; get a new one from the issuer")
	case err != nil:
		return identity, refuseToken(fmt.Sprintf("%.300q", err.Error()))
	}
	return identity, nil
}

func (e *externalTokens) authenticateOidc(ctx context.Context, view *fsm.View, token string) (*apiv1.Principal, error) {
	identity, err := e.verifyOidc(ctx, view, token)
	if err != nil {
		return nil, err
	}
	user, err := LookUpUser(identity.Username)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil, refuseToken(errdetail.Sentence(err))
	}
	if err != nil {
		return nil, err
	}
	return checkedCaller(view, &apiv1.Principal{
		Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: user.UID, Gid: user.GID, Name: user.Name,
		OidcSubject: identity.Subject, Role: access.OidcRole(view.Settings().GetOidc()),
	})
}

func checkedCaller(view *fsm.View, caller *apiv1.Principal) (*apiv1.Principal, error) {
	if refusal := access.CheckCredential(view, caller, timestamppb.New(clustertime.Now())); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	return caller, nil
}

func refuseToken(why string) error {
	return rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonUnauthenticated, "", "the token is not accepted: "+why)
}

// LookUpUser asks this controller's name service. The name must match exactly, because some directories ignore case.
func LookUpUser(name string) (nss.User, error) {
	user, err := nss.System.UserByName(name)
	switch {
	case errors.Is(err, nss.ErrNotFound), err == nil && user.Name != name:
		return nss.User{}, rpc.Refuse(connect.CodeNotFound, "USER_UNKNOWN", "user",
			fmt.Sprintf("the controller knows no user named %.64q; names are case-sensitive", name))
	case err != nil:
		return nss.User{}, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonIdentityUnavailable, "user",
			fmt.Sprintf("the controller's name service does not answer for %.64q; try again later", name))
	}
	return user, nil
}
