package rest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
)

// operation answers an authenticated request. It adds its result to the reply.
type operation func(context.Context, *call) *failure

type route struct {
	method, path string
	run          operation
}

const specificationPath = "/openapi/v3"

func routesOf(version string) []route {
	slurm, slurmdb := "/slurm/"+version, "/slurmdb/"+version
	return []route{
		{"GET", slurm + "/ping", ping},
		{"GET", slurm + "/diag", showDiagnostics},
		{"GET", slurm + "/jobs", show("job", "")},
		{"GET", slurm + "/job/{name}", showJob},
		{"GET", slurm + "/jobs/state", showJobStates},
		{"GET", slurm + "/licenses", show("license", "")},
		{"GET", slurm + "/shares", showShares},
		{"POST", slurm + "/job/submit", submitJob},
		{"DELETE", slurm + "/job/{name}", cancelJob},
		{"GET", slurm + "/nodes", show("node", "")},
		{"GET", slurm + "/node/{name}", show("node", "NODE_UNKNOWN")},
		{"POST", slurm + "/node/{name}", updateNode},
		{"GET", slurm + "/partitions", show("partition", "")},
		{"GET", slurm + "/partition/{name}", show("partition", "PARTITION_UNKNOWN")},
		{"GET", slurm + "/reservations", show("reservation", "")},
		{"GET", slurm + "/reservation/{name}", show("reservation", "RESERVATION_UNKNOWN")},
		{"GET", slurmdb + "/jobs", listAccountingJobs},
		{"GET", slurmdb + "/job/{name}", showAccountingJob},
		{"GET", slurmdb + "/qos", listQos},
		{"GET", slurmdb + "/qos/{name}", listQos},
		{"GET", slurmdb + "/accounts", listAccounts},
		{"GET", slurmdb + "/account/{name}", listAccounts},
		{"GET", slurmdb + "/users", listUsers},
		{"GET", slurmdb + "/user/{name}", listUsers},
		{"GET", slurmdb + "/associations", listAssociations},
	}
}

func (s *Server) newHandler() http.Handler {
	mux := http.NewServeMux()
	var routes []route
	for _, version := range document.Versions {
		for _, route := range routesOf(version) {
			routes = append(routes, route)
			mux.HandleFunc(route.method+" "+route.path, func(w http.ResponseWriter, r *http.Request) { s.serveOperation(w, r, version, route.run) })
		}
	}
	specification := newSpecification(routes)
	mux.Handle("GET "+specificationPath, specification)
	// byPath passes known paths to mux, which answers a wrong method with 405.
	byPath := http.NewServeMux()
	byPath.HandleFunc("/", refuseUnknownPath)
	byPath.Handle(specificationPath, mux)
	for path := range specification.Paths {
		byPath.Handle(path, mux)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Slurm's specification ends the paths of listings with a slash, and clients use both forms.
		if r.URL.Path != "/" {
			r.URL.Path, r.URL.RawPath = strings.TrimSuffix(r.URL.Path, "/"), strings.TrimSuffix(r.URL.RawPath, "/")
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
		byPath.ServeHTTP(w, r)
	})
}

func refuseUnknownPath(w http.ResponseWriter, r *http.Request) {
	failed := invalidQuery("path", fmt.Sprintf("%.100q is not served; the versions are %s, and GET %s lists their paths",
		r.URL.Path, strings.Join(document.Versions, ", "), specificationPath))
	failed.status = http.StatusNotFound
	(&call{request: r, version: document.Parser}).writeReply(w, failed)
}

func (s *Server) serveOperation(w http.ResponseWriter, r *http.Request, version string, run operation) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(r.Context(), s.config.Timeout)
	defer cancel()
	c := &call{request: r, version: version}
	var failed *failure
	select {
	case s.active <- struct{}{}:
		defer func() { <-s.active }()
		failed = s.runAsCaller(ctx, c, run)
	case <-ctx.Done():
		failed = refusalOf("BUSY", "request", "the server is busy with other requests; try again later")
	}
	status := c.writeReply(w, failed)
	s.config.Log.Info("request", "method", r.Method, "path", r.URL.Path, "status", status,
		"user", c.caller.GetPrincipal().GetName(), "peer", r.RemoteAddr, "duration", time.Since(began))
}
