package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/admission"
	"github.com/muster-hpc/muster/rpc/server/internal/turnstile"
)

// protectedFrom is the number of agents at a controller from which their renewals come first. Fewer get through any crowd in time.
const protectedFrom = 64

func (s *Server) hasManyAgents() bool { return s.agents.Count() >= protectedFrom }

// admissionClassOf returns false for a call that is always admitted: renewals, what running jobs and operators need, and the
// controllers' own calls, which were admitted where they arrived.
func admissionClassOf(procedure string, caller *apiv1.Principal) (admission.Class, bool) {
	switch {
	case caller.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER:
		return 0, false
	case procedure == nodev1connect.AgentServiceJoinProcedure, procedure == apiv1connect.RenewalServiceSyncCertificateProcedure:
		return admission.Joins, true
	case procedure == apiv1connect.JobServiceSubmitJobsProcedure:
		return admission.Submissions, true
	}
	return admission.Listings, isListing(procedure)
}

// admitCalls is an interceptor that lets renewals go first under overload. It refuses with BUSY, which every release's client retries.
func (s *Server) admitCalls(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if class, isLimited := admissionClassOf(spec.Procedure, rpc.PrincipalOf(ctx)); isLimited && !s.admission.Admit(ctx, class) {
			return rpc.FromDetail(&apiv1.ErrorDetail{
				Reason: rpc.ReasonBusy, Subject: "controller " + s.self.GetName(), RetryAfterMs: uint32(admission.MaxWait.Milliseconds()),
				Sentence: "controller " + s.self.GetName() + " is overloaded and renews the nodes' leases first; try again shortly",
			})
		}
		return next(ctx, spec, stream)
	}
}

// AdmitHandshakes returns the configuration with TLS handshakes that come after renewals under overload. They take turns with
// all other work. Those that wait for too long are refused before they have cost anything, so that a crowd of agents gets through at
// full speed instead of timing out together.
func (s *Server) AdmitHandshakes(config *tls.Config) *tls.Config {
	config = turnstile.New().Pace(config)
	paced := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !s.admission.Admit(hello.Context(), admission.Handshakes) {
			return nil, errors.New("the controller is overloaded")
		}
		return paced(hello)
	}
	return config
}

// PaceAgents returns the listener that an HTTP server for Handler should serve. It reads a crowd of agents in batches, between which Raft's heartbeats get a turn.
func PaceAgents(server *http.Server, listener net.Listener) net.Listener {
	server.ConnContext = turnstile.ConnContext
	return turnstile.Listen(listener)
}
