package server

import (
	"net/http"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
)

// Scraper answers an authorised scrape of metrics, with or without the series of single jobs.
type Scraper interface {
	ServeScrape(w http.ResponseWriter, request *http.Request, withJobs bool)
}

// ObserveCalls has every call reported. It must be called before the server serves.
func (s *Server) ObserveCalls(observer rpc.CallObserver) { s.guard.Observer = observer }

// HandlerWithMetrics is Handler, and /metrics for authenticated callers. A quarantined controller answers that route too.
func (s *Server) HandlerWithMetrics(scraper Scraper) http.Handler {
	serveMetrics := s.guard.RequireCredential(func(w http.ResponseWriter, request *http.Request, caller *apiv1.Principal) {
		scraper.ServeScrape(w, request, fsm.SeesAllJobs(s.replica.View(), caller))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == identity.MetricsPath && request.Method == http.MethodGet {
			serveMetrics(w, request)
			return
		}
		s.handler.ServeHTTP(w, request)
	})
}
