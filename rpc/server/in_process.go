package server

import (
	"context"
	"crypto/x509"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
)

// These methods are for the other parts of the controller, which call the server without a network.

// InProcess returns a transport to this controller's API that passes every interceptor. Only calls on it may present a console
// login, so a stolen cookie can do no more than the console offers.
func (s *Server) InProcess() connect.Transport {
	return identity.InProcess(s.services)
}

// CheckRaftPeer refuses a controller whose certificate is revoked or from a retired CA. It never waits.
func (s *Server) CheckRaftPeer(certificate *x509.Certificate) error {
	return s.identity.CheckRaftPeer(certificate)
}

// SyncCertificate is RenewalService.SyncCertificate for this controller's own certificate.
func (s *Server) SyncCertificate(ctx context.Context, request *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error) {
	return s.identity.SyncOwnCertificate(ctx, request)
}

// JoinAuthority returns the signing CA, and the pin and the API addresses that a join token carries.
func (s *Server) JoinAuthority(ctx context.Context) (*pki.CA, pki.Pin, []string, error) {
	return s.identity.JoinAuthority(ctx)
}

// Block makes this controller, while it leads, propose nothing that others ask for; an empty sentence ends that. The
// scheduler calls it when the controllers' states differ and no majority agrees.
func (s *Server) Block(sentence string) { s.core.Block(sentence) }
