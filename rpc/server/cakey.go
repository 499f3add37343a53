package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
)

// caKeyService is peerv1connect.CAKeyServiceHandler.
type caKeyService struct{ *Server }

// FetchCAKey gives the CA's key to a controller that is a member.
func (s caKeyService) FetchCAKey(ctx context.Context, _ *peerv1.FetchCAKeyRequest) (*peerv1.FetchCAKeyResponse, error) {
	caller := rpc.PrincipalOf(ctx)
	view, err := s.view(ctx, nil)
	if err != nil {
		return nil, err
	}
	isMember := slices.ContainsFunc(s.members(view), func(m *apiv1.Member) bool { return m.Name == caller.Name })
	if !isMember {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, rpc.Caller(caller),
			fmt.Sprintf("controller %s is not a member of the cluster, and only members get the CA's key", caller.Name))
	}
	ca, err := s.readCA()
	if errors.Is(err, pki.ErrNoCA) {
		return &peerv1.FetchCAKeyResponse{}, nil
	}
	if err != nil {
		return nil, err
	}
	key, err := ca.KeyPEM()
	if err != nil {
		return nil, err
	}
	s.log.Info("sending the CA's key to another controller", "to", caller.Name)
	return &peerv1.FetchCAKeyResponse{KeyPem: key}, nil
}

func (s *Server) readCA() (*pki.CA, error) {
	if s.tlsDir == "" {
		return nil, pki.ErrNoCA
	}
	return pki.LoadCA(s.tlsDir)
}

// loadCA returns the CA with its key, which it fetches from another controller if this one lacks it. Do not keep the result: the CA
// can be rotated.
func (s *Server) loadCA(ctx context.Context) (*pki.CA, error) {
	ca, err := s.readCA()
	if !errors.Is(err, pki.ErrNoCA) {
		return ca, err
	}
	for _, member := range s.members(s.replica.View()) {
		if s.tlsDir == "" || member.Id == s.replica.ID() || member.ApiAddress == "" {
			continue
		}
		ca, err := s.fetchCA(ctx, member.ApiAddress)
		if err == nil {
			s.log.Info("received the CA's key", "from", member.Name)
			return ca, nil
		}
		s.log.Debug("could not fetch the CA's key", "from", member.Name, "error", err)
	}
	return nil, s.refuseWithoutCAKey()
}

func (s *Server) refuseWithoutCAKey() error {
	return rpc.Refuse(connect.CodeFailedPrecondition, "CA_KEY_MISSING", "controller "+s.self.GetName(), fmt.Sprintf(
		"controller %s lacks the CA's key, and no other controller that answers has it; "+
			"copy ca-key.pem beside ca.pem in the tls directory of one controller, with mode 0600", s.self.GetName()))
}

// fetchCA asks one controller for the key, and stores it if it belongs to a CA that this controller trusts.
func (s *Server) fetchCA(ctx context.Context, address string) (*pki.CA, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	answer, err := peerv1connect.NewCAKeyServiceClient(s.peers.client.Peer(address)).FetchCAKey(ctx, &peerv1.FetchCAKeyRequest{})
	if err != nil {
		return nil, err
	}
	if len(answer.KeyPem) == 0 {
		return nil, pki.ErrNoCA
	}
	identity, err := pki.Load(s.tlsDir)
	if err != nil {
		return nil, err
	}
	ca, err := pki.ParseCA(identity.CAPEM, answer.KeyPem)
	if err != nil {
		return nil, err
	}
	return ca, ca.Save(s.tlsDir)
}
