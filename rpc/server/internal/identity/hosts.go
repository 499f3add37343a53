package identity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// maxHostsPerChange keeps a ChangeHosts command with names of ordinary length within a log entry.
const maxHostsPerChange = 4096

// hostService is apiv1connect.HostServiceHandler.
type hostService struct{ *Service }

// bootstrappedView returns the newest state, or refuses if there is no cluster yet.
func (s *Service) bootstrappedView(ctx context.Context) (*fsm.View, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	if !view.Bootstrapped() {
		return nil, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonNotBootstrapped, "cluster", "the cluster has not been bootstrapped yet")
	}
	return view, nil
}

// CreateJoinToken stores the hash of a new token's secret.
func (s hostService) CreateJoinToken(ctx context.Context, request *apiv1.CreateJoinTokenRequest) (*apiv1.CreateJoinTokenResponse, error) {
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if _, err := s.bootstrappedView(ctx); err != nil {
		return nil, err
	}
	pin, err := s.pinForJoinTokens(ctx)
	if err != nil {
		return nil, err
	}
	inner := intake.WithoutRequestID(request)
	command.Op = &logv1.Command_ChangeJoinToken{ChangeJoinToken: &logv1.ChangeJoinToken{Change: &logv1.ChangeJoinToken_Create{Create: inner}}}
	view, err := s.core.CommitAndView(ctx, command)
	if err != nil {
		return nil, err
	}
	token := identity.JoinToken(view, identity.JoinTokenID([sha256.Size]byte(request.SecretSha256)))
	if token == nil { // revoked and pruned before the request was repeated
		return nil, rpc.FromDetail(identity.CheckJoinToken(nil, request.Role, nil))
	}
	return &apiv1.CreateJoinTokenResponse{Token: withoutSecretHash(token), CaSha256: pin[:], Controllers: s.apiAddresses(view)}, nil
}

// pinForJoinTokens returns the pin of the CA by which a joining host can check this controller. It refuses if no host could join.
func (s *Service) pinForJoinTokens(ctx context.Context) (pki.Pin, error) {
	if _, err := s.LoadCA(ctx); err != nil {
		return pki.Pin{}, err
	}
	issuer, err := s.live.Current().Issuer()
	if err != nil {
		return pki.Pin{}, err
	}
	return pki.PinOf(issuer), nil
}

// apiAddresses lists the controllers' API addresses, this controller's first: it may not have announced itself yet.
func (s *Service) apiAddresses(view *fsm.View) []string {
	addresses := []string{s.core.Self.GetApiAddress()}
	for _, member := range s.core.Members(view) {
		if member.ApiAddress != "" && !slices.Contains(addresses, member.ApiAddress) {
			addresses = append(addresses, member.ApiAddress)
		}
	}
	return addresses
}

func withoutSecretHash(token *apiv1.JoinToken) *apiv1.JoinToken {
	shown := proto.CloneOf(token)
	shown.SecretSha256 = nil
	return shown
}

// ListJoinTokens lists the stored tokens, oldest first.
func (s hostService) ListJoinTokens(ctx context.Context, request *apiv1.ListJoinTokensRequest) (*apiv1.ListJoinTokensResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	response := &apiv1.ListJoinTokensResponse{Info: s.core.ReadInfo(view)}
	for entry := range view.Entries(state.EntryJoinToken) {
		if token := entry.GetJoinToken(); token.Node == "" { // A pool's tokens come and go with its requests.
			response.Tokens = append(response.Tokens, withoutSecretHash(token))
		}
	}
	slices.SortStableFunc(response.Tokens, func(a, b *apiv1.JoinToken) int { return a.CreateTime.AsTime().Compare(b.CreateTime.AsTime()) })
	return response, nil
}

// RevokeJoinToken makes a token admit no more hosts.
func (s hostService) RevokeJoinToken(ctx context.Context, request *apiv1.RevokeJoinTokenRequest) (*apiv1.RevokeJoinTokenResponse, error) {
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if _, err := s.bootstrappedView(ctx); err != nil {
		return nil, err
	}
	command.Op = &logv1.Command_ChangeJoinToken{ChangeJoinToken: &logv1.ChangeJoinToken{Change: &logv1.ChangeJoinToken_Revoke{Revoke: request.Id}}}
	if _, err := s.core.CommitAndView(ctx, command); err != nil {
		return nil, err
	}
	return &apiv1.RevokeJoinTokenResponse{}, nil
}

// ListHosts lists hosts in the natural order of their names. A page token is the last name of the page before.
func (s hostService) ListHosts(ctx context.Context, request *apiv1.ListHostsRequest) (*apiv1.ListHostsResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	compareNames := func(a, b string) int { return cmp.Or(notation.Compare(a, b), cmp.Compare(a, b)) }
	response := &apiv1.ListHostsResponse{Policy: &apiv1.HostPolicy{RequireTrust: access.RequiresTrust(view)}, Info: s.core.ReadInfo(view)}
	after := request.Page.GetToken()
	for host := range identity.Hosts(view) {
		wanted := request.Removed || host.RemoveTime == nil
		onEarlierPage := after != "" && compareNames(host.Name, after) <= 0
		if wanted && !onEarlierPage {
			response.Hosts = append(response.Hosts, host)
		}
	}
	slices.SortFunc(response.Hosts, func(a, b *apiv1.Host) int { return compareNames(a.Name, b.Name) })
	size := rpc.PageSize(request.Page)
	if len(response.Hosts) > size {
		response.Hosts = response.Hosts[:size]
		response.NextPageToken = response.Hosts[size-1].Name
	}
	return response, nil
}

// ChangeHosts trusts or removes hosts, or changes the rules for hosts.
func (s hostService) ChangeHosts(ctx context.Context, request *apiv1.ChangeHostsRequest) (*apiv1.ChangeHostsResponse, error) {
	if err := intake.CheckCount("host names", len(request.Names), maxHostsPerChange); err != nil {
		return nil, err
	}
	_, changesPolicy := request.Change.(*apiv1.ChangeHostsRequest_RequireTrust)
	if changesPolicy != (len(request.Names) == 0) {
		return nil, intake.Malformed("names", "trusted and remove need host names; require_trust takes none")
	}
	command, err := intake.Accept(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if _, err := s.bootstrappedView(ctx); err != nil {
		return nil, err
	}
	command.Op = &logv1.Command_ChangeHosts{ChangeHosts: &logv1.ChangeHosts{Request: intake.WithoutRequestID(request)}}
	view, err := s.core.CommitAndView(ctx, command)
	if err != nil {
		return nil, err
	}
	return &apiv1.ChangeHostsResponse{Revision: view.Revision()}, nil
}

// RegisterController registers this controller's own host.
func (s hostService) RegisterController(ctx context.Context, request *apiv1.RegisterControllerRequest) (*apiv1.RegisterControllerResponse, error) {
	caller := rpc.PrincipalOf(ctx)
	ownKey := s.ownKey()
	if caller.Name != s.core.Self.GetName() || ownKey == "" {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, rpc.Caller(caller), fmt.Sprintf(
			"controller %s can register its host only at its own address, not at that of controller %s", caller.Name, s.core.Self.GetName()))
	}
	if _, err := s.bootstrappedView(ctx); err != nil {
		return nil, err
	}
	host := &apiv1.Host{Name: caller.Name, Role: apiv1.HostRole_HOST_ROLE_CONTROLLER, AgentKey: request.AgentKey, ControllerKey: ownKey}
	register := &logv1.RegisterHost{Host: host, RequireTrust: request.RequireTrust}
	if _, err := s.core.CommitAndView(ctx, &logv1.Command{Principal: caller, Op: &logv1.Command_RegisterHost{RegisterHost: register}}); err != nil {
		return nil, err
	}
	return &apiv1.RegisterControllerResponse{}, nil
}

// JoinAuthority returns the signing CA, and the pin and the API addresses that a join token carries.
func (s *Service) JoinAuthority(ctx context.Context) (*pki.CA, pki.Pin, []string, error) {
	ca, err := s.LoadCA(ctx)
	if err != nil {
		return nil, pki.Pin{}, nil, err
	}
	pin, err := s.pinForJoinTokens(ctx)
	return ca, pin, s.apiAddresses(s.core.Replica.View()), err
}
