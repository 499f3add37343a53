package session

import (
	"net/http"
	"net/url"
	"strings"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/site"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// statusHeader tells the console's script why a request was answered with 503.
const statusHeader = "Muster-Console"

// writeLogin shows the ways to log in. problem may be empty.
func (s *Guard) writeLogin(w http.ResponseWriter, r *http.Request, status int, problem string) {
	next := "/"
	if r.Method == http.MethodGet {
		next = localTarget(r.URL.RequestURI())
	} else if isChange := r.Method == http.MethodPost && !strings.HasPrefix(r.URL.Path, loginPath); isChange {
		problem = strings.TrimSpace(problem + " Nothing was changed: log in, and confirm it again.")
	}
	site.WritePlain(w, r, status, "Log in", g.Group{
		g.If(problem != "", ui.Notice(ui.Warning, g.Text(problem))),
		s.renderLoginChoices(next),
	})
}

func (s *Guard) writeLoggedOut(w http.ResponseWriter, r *http.Request) {
	site.WritePlain(w, r, http.StatusOK, "Logged out", g.Group{
		ui.Notice(ui.Good, g.Text("The login has ended on every controller.")),
		s.renderLoginChoices("/"),
	})
}

func (s *Guard) renderLoginChoices(next string) g.Node {
	signInURL := oidcPath + "?" + url.Values{nextField: {next}}.Encode()
	return g.Group{
		g.If(s.config.OIDC() != nil, h.P(h.A(h.Class("button primary"), h.Href(signInURL), g.Text("Log in with single sign-on")))),
		h.P(g.Text("Run "), ui.Code("muster console"), g.Text(" on a host of the cluster. Open the link that it prints, or paste it here.")),
		h.Form(h.Class("filters"), h.Method("post"), h.Action(loginPath), g.Attr("data-submit-fragment", linkField),
			ui.HiddenField(nextField, next),
			ui.TextField("Link", linkField, "", h.Required()),
			h.Button(h.Class("button"), h.Type("submit"), g.Text("Log in")),
		),
	}
}

// writeLoginFailure tells a refusal from a cluster that did not answer.
func (s *Guard) writeLoginFailure(w http.ResponseWriter, r *http.Request, err error) {
	switch connect.CodeOf(err) {
	case connect.CodeUnauthenticated, connect.CodePermissionDenied:
		s.writeLogin(w, r, http.StatusUnauthorized, ui.Capitalize(errdetail.Sentence(err))+".")
	default:
		writeUnavailable(w, r, err, "Log in again in a moment.")
	}
}

func writeUnavailable(w http.ResponseWriter, r *http.Request, err error, advice string, buttons ...g.Node) {
	status, title := "unavailable", "The cluster does not answer"
	if errdetail.Reason(err) == errdetail.ReasonNoQuorum {
		status, title = "no-quorum", "The cluster has no quorum"
	}
	w.Header().Set(statusHeader, status)
	site.WritePlain(w, r, http.StatusServiceUnavailable, title, g.Group{
		ui.Notice(ui.Bad, h.Span(h.ID("error"), g.Text(ui.Capitalize(errdetail.Sentence(err))+"."))),
		h.P(g.Text(advice)), g.Group(buttons),
	})
}

func writeForgery(w http.ResponseWriter, r *http.Request) {
	site.WritePlain(w, r, http.StatusForbidden, "Request refused", h.P(
		g.Text("The request did not come from a page of this console, so nothing was changed. "), ui.Link("/", "Open the console"),
	))
}
