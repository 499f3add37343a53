package page

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/requestid"
)

const requestIDField = "request_id"

// Confirmation asks before a change.
type Confirmation struct {
	// Title is the question: "Cancel job 12?".
	Title string
	// Details say what the change will do. May be nil.
	Details g.Node
	// Fields are further inputs of the form. May be nil.
	Fields g.Node
	// Action is the path to which the form is posted.
	Action string
	// Button names the change: "Cancel job".
	Button string
	// Back is the path that leaves everything as it is.
	Back string
	// Danger marks a change that loses work.
	Danger bool
}

// Confirm returns the page that asks. Its form carries a request id, so that a form that is sent twice acts once.
func (r *Request) Confirm(c Confirmation) Response {
	buttonClass := "primary"
	if c.Danger {
		buttonClass = "danger"
	}
	form := h.Form(h.Class("card confirmation"), h.Method("post"), h.Action(c.Action),
		h.H1(g.Text(c.Title)), c.Details, c.Fields,
		ui.HiddenField(requestIDField, requestid.New()),
		h.Div(h.Class("buttons"), h.Button(h.ID("confirm"), h.Type("submit"), h.Class(buttonClass), g.Text(c.Button)), ui.ButtonLink(c.Back, "Go back")))
	return Response{Title: c.Title, Body: form, Static: true}
}

// RequestID returns the request id of a form that Confirm made.
func (r *Request) RequestID() string { return r.FormValue(requestIDField) }

// JobChange sends a confirmed change of some jobs, and returns the API's refusals.
type JobChange func(*Request, *apiv1.JobFilter) ([]*apiv1.ErrorDetail, error)

// UpdateJobs returns the change that a request without jobs describes.
func UpdateJobs(change *apiv1.UpdateJobRequest) JobChange {
	return func(r *Request, jobs *apiv1.JobFilter) ([]*apiv1.ErrorDetail, error) {
		request := &apiv1.UpdateJobRequest{RequestId: r.RequestID(), JobIds: jobs.JobIds, Elements: jobs.Elements, Change: change.Change}
		answer, err := apiv1connect.NewJobServiceClient(r.API).UpdateJob(r.Context(), request)
		return answer.GetRefusals(), err
	}
}

// HoldJobs returns the change that holds or releases jobs.
func HoldJobs(hold bool) JobChange {
	return UpdateJobs(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: hold}})
}

// CancelJobs is a JobChange.
func CancelJobs(r *Request, jobs *apiv1.JobFilter) ([]*apiv1.ErrorDetail, error) {
	answer, err := apiv1connect.NewJobServiceClient(r.API).CancelJobs(r.Context(), &apiv1.CancelJobsRequest{RequestId: r.RequestID(), Filter: jobs})
	return answer.GetRefusals(), err
}
