package server

import (
	"fmt"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/grpcstandard"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
)

// unready says why this controller should not be sent calls, or "".
func (s *Server) unready() string {
	switch reason, stall := s.replica.Quarantined(), s.core.ExplainStall(); {
	case s.core.Serving.Err() != nil:
		return "leaving"
	case reason != "":
		return "quarantined: " + reason
	case stall != "":
		return stall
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

// Scraper answers an authorised scrape of metrics, with or without the series of single jobs.
type Scraper interface {
	ServeScrape(w http.ResponseWriter, request *http.Request, withJobs bool)
}

// ObserveCalls has every call reported. It must be called before the server serves.
func (s *Server) ObserveCalls(observer rpc.CallObserver) { s.guard.Observer = observer }

// HandlerWithMetrics is Handler, and /metrics for authenticated callers. A quarantined controller answers that route too.
func (s *Server) HandlerWithMetrics(scraper Scraper) http.Handler {
	serveMetrics := s.guard.RequireCredential(func(w http.ResponseWriter, request *http.Request, caller *apiv1.Principal) {
		scraper.ServeScrape(w, request, access.SeesAllJobs(s.replica.View(), caller))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == identity.MetricsPath && request.Method == http.MethodGet {
			serveMetrics(w, request)
			return
		}
		s.handler.ServeHTTP(w, request)
	})
}
