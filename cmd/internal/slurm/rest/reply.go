package rest

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	"github.com/muster-hpc/muster/ops/version"
)

// reply is the document that answers a request, without its meta and errors.
type reply struct {
	// hasOneVersion is set if the body is the same in all versions of the API.
	hasOneVersion bool
	body          document.Object
	warnings      []warning
}

type warning struct {
	Description string `json:"description"`
	Source      string `json:"source"`
}

func (r *reply) warn(source, description string) {
	r.warnings = append(r.warnings, warning{Description: description, Source: source})
}

// writeReply sends the reply in Slurm's envelope, and returns the HTTP status.
func (c *call) writeReply(w http.ResponseWriter, failed *failure) int {
	if failed == nil {
		failed = &failure{status: http.StatusOK, errors: []slurmError{}}
	}
	whole := append(c.reply.body,
		document.Pair{Key: "meta", Value: c.describe()},
		document.Pair{Key: "errors", Value: failed.errors},
		document.Pair{Key: "warnings", Value: append([]warning{}, c.reply.warnings...)})
	style := document.Style{Version: c.version, EscapeHTML: true}
	style.API, _, _ = strings.Cut(strings.TrimPrefix(c.request.URL.Path, "/"), "/")
	if c.reply.hasOneVersion {
		style.Version = document.Parser
	}
	var text spool.Buffer
	if err := style.Write(&text, whole); err != nil {
		http.Error(w, "cannot encode the response: "+err.Error(), http.StatusInternalServerError)
		return http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", fmt.Sprint(text.Size()))
	w.Header().Set("Cache-Control", "no-store") // caches do not know that Slurm's header is a credential
	if failed.status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	w.WriteHeader(failed.status)
	_, _ = io.Copy(w, text.Reader()) // the client has gone
	return failed.status
}

// describe returns the member "meta".
func (c *call) describe() document.Object {
	daemon := "slurmctld"
	if strings.HasPrefix(c.request.URL.Path, "/slurmdb/") {
		daemon = "slurmdbd"
	}
	user, group := "", ""
	if principal := c.caller.GetPrincipal(); principal != nil {
		user, group = principal.Name, fmt.Sprint(principal.Gid)
	}
	release := strings.SplitN(version.Slurm+"..", ".", 4)
	return document.Object{
		{Key: "plugin", Value: document.Object{
			{Key: "type", Value: "openapi/" + daemon},
			{Key: "name", Value: "Slurm OpenAPI " + daemon},
			{Key: "data_parser", Value: "data_parser/" + c.version},
			{Key: "accounting_storage", Value: "accounting_storage/slurmdbd"},
		}},
		{Key: "client", Value: document.Object{{Key: "source", Value: c.request.RemoteAddr}, {Key: "user", Value: user}, {Key: "group", Value: group}}},
		{Key: "command", Value: document.List()},
		{Key: "slurm", Value: document.Object{
			{Key: "version", Value: document.Object{{Key: "major", Value: release[0]}, {Key: "micro", Value: release[2]}, {Key: "minor", Value: release[1]}}},
			{Key: "release", Value: version.Slurm},
			{Key: "cluster", Value: c.caller.GetClusterName()},
		}},
	}
}
