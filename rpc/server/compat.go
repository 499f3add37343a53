package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/agents"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
	"github.com/muster-hpc/muster/rpc/server/internal/turnstile"
)

// PaceHandshakes returns the configuration with handshakes that take turns with all other work. Those that wait for too long are refused before they have
// cost anything, so that a crowd of agents gets through at full speed instead of timing out together.
func PaceHandshakes(config *tls.Config) *tls.Config { return turnstile.New().Pace(config) }

// Desired returns everything that a node shall do, as a Sync answers it from a view. It is for simulations, which answer Syncs
// without sockets.
func Desired(view *fsm.View, number uint32) []*nodev1.DesiredAttempt {
	return desired.Attempts(view, number, nil)
}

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

// WitnessesFor returns SyncResponse.witnesses for a node whose agent has sent a report: its newest witnesses, or nil if the agent has
// them or knows of none.
func WitnessesFor(view *fsm.View, number uint32, has *nodev1.WitnessReport) *nodev1.WitnessList {
	return agents.WitnessesFor(view, number, has)
}
