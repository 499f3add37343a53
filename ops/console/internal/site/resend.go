package site

import (
	"maps"
	"net/http"
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
)

// RenderResend returns a button that posts a request's form again. The form keeps its request id, so it acts at most once.
func RenderResend(r *http.Request) g.Node {
	if r.ParseForm() != nil {
		return nil
	}
	fields := g.Map(slices.Sorted(maps.Keys(r.PostForm)), func(name string) g.Node { return ui.HiddenField(name, r.PostForm.Get(name)) })
	return h.Form(h.Method("post"), fields, h.Button(h.ID("resend"), h.Type("submit"), h.Class("primary"), g.Text("Send it again")))
}
