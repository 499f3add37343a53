package site

import (
	"net/http"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func errorPage(err error) page.Response {
	status, title := describeCode(connect.CodeOf(err))
	body := h.Div(h.Class("card confirmation"), h.H1(g.Text(title)), h.P(h.ID("error"), g.Text(ui.Capitalize(errdetail.Sentence(err)))),
		g.If(status == http.StatusUnauthorized, h.P(g.Text("Run "), ui.Code("muster console"), g.Text(" for a new login link."))),
		h.Div(h.Class("buttons"), ui.ButtonLink(ui.OverviewPath, "Go to the overview")))
	return page.Response{Title: title, Status: status, Body: body}
}

// unknownOutcomePage is for a change whose answer is missing: the cluster may have made it.
func unknownOutcomePage(err error, r *http.Request) page.Response {
	status, title := describeCode(connect.CodeOf(err))
	body := h.Div(h.Class("card confirmation"), h.H1(g.Text(title)), h.P(h.ID("error"), g.Text(ui.Capitalize(errdetail.Sentence(err)))),
		h.P(g.Text("It is unknown whether the change was made. Sending it again does not make it twice.")), RenderResend(r))
	return page.Response{Title: title, Status: status, Body: body}
}

// explainDenial replaces the API's refusal of a read-only login's change, which speaks of procedures and tokens.
func explainDenial(err error, viewer page.Viewer, method string) error {
	if !page.IsDenied(err) || viewer.MayChange() || method != http.MethodPost {
		return err
	}
	return connect.NewError(connect.CodePermissionDenied, "this login is read-only, so nothing was changed. "+
		"For a login that can make changes, run \"muster console\" without --read-only and open its link. "+
		"If that login is read-only too, ask an administrator for a higher role.")
}

func describeCode(code connect.Code) (status int, title string) {
	switch code {
	case connect.CodeNotFound:
		return http.StatusNotFound, "Not found"
	case connect.CodeInvalidArgument, connect.CodeOutOfRange:
		return http.StatusBadRequest, "Invalid request"
	case connect.CodeUnauthenticated:
		return http.StatusUnauthorized, "Your login has ended"
	case connect.CodePermissionDenied:
		return http.StatusForbidden, "Permission denied"
	case connect.CodeFailedPrecondition, connect.CodeAborted, connect.CodeAlreadyExists:
		return http.StatusConflict, "Not possible now"
	case connect.CodeResourceExhausted:
		return http.StatusTooManyRequests, "A limit was reached"
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return http.StatusServiceUnavailable, "The cluster did not answer"
	}
	return http.StatusInternalServerError, "The page failed"
}
