package server

import (
	"fmt"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/rpc/internal/grpcstandard"
)

// unready says why this controller should not be sent calls, or "".
func (s *Server) unready() string {
	switch reason := s.replica.Quarantined(); {
	case s.core.Serving.Err() != nil:
		return "leaving"
	case reason != "":
		return "quarantined: " + reason
	case s.replica.Leader().ID == "":
		return "no leader is known"
	case s.replica.View().ClusterID() == "":
		return "the state has not been replicated yet"
	}
	return ""
}

func (s *Server) healthz(w http.ResponseWriter, _ *http.Request) {
	if reason := s.replica.Quarantined(); reason != "" {
		http.Error(w, "quarantined: "+reason, http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

func (s *Server) readyz(w http.ResponseWriter, _ *http.Request) {
	if reason := s.unready(); reason != "" {
		http.Error(w, reason, http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// registerHealth serves grpc.health.v1 for load balancers and probes: serving while /readyz says ready.
func (s *Server) registerHealth(services *connect.Server) {
	grpcstandard.RegisterHealth(services, grpcstandard.Health{
		Ready: func() bool { return s.unready() == "" }, Draining: s.core.Serving.Done(), Leaving: s.core.RefuseAsLeaving,
	})
}
