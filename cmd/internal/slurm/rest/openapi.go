package rest

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/muster-hpc/muster/ops/version"
)

// specification is an OpenAPI document that lists paths and methods, without schemas.
type specification struct {
	OpenAPI string `json:"openapi"`
	Info    struct {
		Title   string `json:"title"`
		Version string `json:"version"`
	} `json:"info"`
	// Paths has the operations by path and method.
	Paths map[string]map[string]specifiedOperation `json:"paths"`
}

type specifiedOperation struct {
	Parameters json.RawMessage `json:"parameters,omitempty"`
	Responses  json.RawMessage `json:"responses"`
}

func newSpecification(routes []route) *specification {
	s := &specification{OpenAPI: "3.0.3", Paths: map[string]map[string]specifiedOperation{}}
	s.Info.Title, s.Info.Version = "Muster's server for Slurm's REST API", "Slurm-"+version.Slurm
	for _, r := range routes {
		specified := specifiedOperation{Responses: json.RawMessage(`{"default": {"description": "the result, with meta, errors and warnings"}}`)}
		if strings.HasSuffix(r.path, "{name}") {
			specified.Parameters = json.RawMessage(`[{"name": "name", "in": "path", "required": true, "schema": {"type": "string"}}]`)
		}
		if s.Paths[r.path] == nil {
			s.Paths[r.path] = map[string]specifiedOperation{}
		}
		s.Paths[r.path][strings.ToLower(r.method)] = specified
	}
	return s
}

// ServeHTTP needs no token, because the document says nothing about the cluster.
func (s *specification) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s) // the client has gone
}
