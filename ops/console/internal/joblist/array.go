package joblist

import (
	"fmt"
	"net/http"
	"strconv"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

// arrayState counts the unfinished elements of an array that the viewer may change.
type arrayState struct {
	name, user string
	// held is part of pending, and releasable is part of held.
	pending, started, held, releasable uint64
}

// arrayAction is a change of all elements of an array, which a viewer confirms.
type arrayAction struct {
	verb string
	// applies only hides buttons; the API decides.
	applies     func(arrayState) bool
	consequence string
	stopsJobs   bool
	send        page.JobChange
}

var arrayActions = []arrayAction{
	{
		verb: "hold", applies: func(s arrayState) bool { return s.pending > s.held }, send: page.HoldJobs(true),
		consequence: "No pending element starts until it is released. Running elements continue.",
	},
	{
		verb: "release", applies: func(s arrayState) bool { return s.releasable > 0 }, send: page.HoldJobs(false),
		consequence: "The held elements compete for nodes again, and may start at once.",
	},
	{
		verb: "cancel", applies: func(s arrayState) bool { return s.pending+s.started > 0 }, send: page.CancelJobs, stopsJobs: true,
		consequence: "Pending elements leave the queue. Running elements get SIGTERM, and SIGKILL after the grace period; their work since " +
			"the last checkpoint is lost. Jobs that wait for the array's success will never start.",
	},
}

// loadArrayState ignores the list's filters, as the actions do. Only the API knows which accounts a coordinator manages.
func loadArrayState(r *page.Request, array uint32, read *apiv1.ReadOptions) (arrayState, error) {
	filter := &queryv1.JobSearchFilter{ArrayJobId: array, States: tabs[0].states, Mine: r.Viewer.Role < apiv1.Role_ROLE_COORDINATOR}
	answer, err := queryv1connect.NewJobSearchServiceClient(r.API).SearchJobs(r.Context(), &queryv1.SearchJobsRequest{Filter: filter, Limit: 1, Read: read})
	if len(answer.GetRows()) == 0 {
		return arrayState{}, err
	}
	state := arrayState{name: answer.Rows[0].Name, user: answer.Rows[0].User}
	for _, count := range answer.Unfinished {
		if count.State == pending {
			state.pending += count.Jobs
		} else {
			state.started += count.Jobs
		}
	}
	for _, count := range answer.Reasons {
		if !ui.IsHold(count.Reason) {
			continue
		}
		state.held += count.Jobs
		if count.Reason != apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN || r.Viewer.IsOperator() {
			state.releasable += count.Jobs
		}
	}
	return state, nil
}

func (l listing) arrayButtons() g.Node {
	var buttons []g.Node
	for _, a := range arrayActions {
		if a.applies(l.array) {
			buttons = append(buttons, h.A(h.ID(a.verb), h.Class("button"), h.Href(a.path(formatID(l.request.Filter.ArrayJobId))),
				g.Text(ui.Capitalize(a.verb)+" array…")))
		}
	}
	return ui.Actions(append(buttons, ui.ButtonLink(ui.JobsPath, "Back to jobs"))...)
}

func (a arrayAction) path(id string) string { return ui.JobsPath + "/" + id + "/array/" + a.verb }

// arrayToChange returns the id in the URL.
func (a arrayAction) arrayToChange(r *page.Request) (uint32, error) {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 32)
	if err != nil || id == 0 {
		return 0, page.NotFound(fmt.Sprintf("%.40q is not the id of an array: use a number from 1", r.PathValue("id")))
	}
	if !r.Viewer.MayChange() {
		return 0, connect.NewError(connect.CodePermissionDenied, fmt.Sprintf("you may not %s array %d: your login is read-only", a.verb, id))
	}
	return uint32(id), nil
}

func (a arrayAction) confirm(r *page.Request) (page.Response, error) {
	array, err := a.arrayToChange(r)
	if err != nil {
		return page.Response{}, err
	}
	state, err := loadArrayState(r, array, nil)
	if err != nil {
		return page.Response{}, err
	}
	if !a.applies(state) {
		return page.Redirect(ui.ArrayURL(array)), nil
	}
	elements := fmt.Sprintf("%s running, %s pending (%s held)", ui.Number(state.started), ui.Number(state.pending), ui.Number(state.held))
	facts := ui.Facts(ui.Fact("Name", g.Text(state.name)), ui.Fact("User", g.Text(state.user)), ui.Fact("Elements", g.Text(elements)))
	button := ui.Capitalize(a.verb) + " array"
	return r.Confirm(page.Confirmation{
		Title: fmt.Sprintf("%s %d?", button, array), Details: g.Group{facts, h.P(g.Text(a.consequence))},
		Action: a.path(formatID(array)), Button: button, Back: ui.ArrayURL(array), Danger: a.stopsJobs,
	}), nil
}

func (a arrayAction) perform(r *page.Request) (page.Response, error) {
	array, err := a.arrayToChange(r)
	if err != nil {
		return page.Response{}, err
	}
	refusals, err := a.send(r, &apiv1.JobFilter{JobIds: []uint32{array}})
	if err != nil {
		return page.Response{}, err
	}
	if len(refusals) == 0 {
		return page.Redirect(ui.ArrayURL(array)), nil
	}
	body := g.Group{ui.Heading(fmt.Sprintf("Could not %s all of array %d", a.verb, array)),
		ui.Notice(ui.Bad, g.Text(ui.Capitalize(refusals[0].Sentence))), h.P(ui.Link(ui.ArrayURL(array), "Back to the array"))}
	return page.Response{Title: "Refused", Body: body, Status: http.StatusConflict, Static: true}, nil
}
