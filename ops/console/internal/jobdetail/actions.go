package jobdetail

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// elementsField carries the array indexes that the confirmation named, because a pending array's record changes as elements start.
const elementsField = "elements"

// heldByOperator is a value of JobStatus.held.
const heldByOperator = 2

// action is a change that a viewer confirms.
type action struct {
	verb string
	// applies says whether the job's state allows the change. The API decides; this only hides buttons.
	applies func(*record, page.Viewer) bool
	// consequence says what will happen.
	consequence func(*record) string
	// stopsJob marks a change that ends a running attempt.
	stopsJob bool
	// fields returns further inputs of the form, with the work that each choice loses. It may be nil.
	fields func(*page.Request, *record) g.Node
	send   page.JobChange
}

func actions() []action {
	return []action{
		{
			verb: "hold", applies: func(j *record, _ page.Viewer) bool { return j.isPending() && j.Job.Status.Held == 0 },
			consequence: func(*record) string {
				return "The job stays pending and does not start until it is released. Nodes that are kept for it are freed."
			},
			send: page.HoldJobs(true),
		},
		{verb: "release", applies: mayRelease, consequence: describeRelease, send: page.HoldJobs(false)},
		{verb: "restart", applies: mayRestart, consequence: describeRestart, stopsJob: true, fields: restartFields, send: sendRestart},
		{
			verb: "requeue", applies: mayRequeue, consequence: describeRequeue, stopsJob: true,
			send: page.UpdateJobs(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}),
		},
		{verb: "cancel", applies: func(j *record, _ page.Viewer) bool { return !j.hasEnded() }, consequence: describeCancel, stopsJob: true, send: page.CancelJobs},
	}
}

func mayRelease(j *record, viewer page.Viewer) bool {
	status := j.Job.Status
	if j.hasStoppedGroups() {
		return true
	}
	isHeldOrPaused := status.Held != 0 || j.isPaused
	return j.isPending() && isHeldOrPaused && (status.Held != heldByOperator || viewer.IsOperator())
}

func (j *record) hasStoppedGroups() bool {
	return j.Job.Status.Intervention.GetKind() == apiv1.Intervention_KIND_STOPPED_GROUPS
}

func describeRelease(j *record) string {
	switch {
	case j.hasStoppedGroups():
		return "The stopped replica groups start again. The others keep running."
	case j.Job.Status.Held == 0:
		return "The job's pause ends, and it tries again at once."
	}
	return "The job competes for nodes again, and may start at once."
}

func mayRequeue(j *record, _ page.Viewer) bool {
	return !j.isPending() && j.Job.Spec.Requeue && j.Job.Spec.Kind != apiv1.JobKind_JOB_KIND_ALLOCATION
}

func describeRequeue(j *record) string {
	if j.hasEnded() {
		return "The job returns to the queue and runs again as a new attempt."
	}
	return fmt.Sprintf("The job's tasks on %s are stopped. The job returns to the queue and waits for nodes again.", ui.Count(j.Job.Status.NumNodes, "node"))
}

func describeCancel(j *record) string {
	const dependents = " Jobs that wait for its success will never start."
	if j.isPending() {
		return "The job leaves the queue." + dependents
	}
	return fmt.Sprintf("The job's tasks on %s get SIGTERM, and SIGKILL after the grace period. The job is not restarted.",
		ui.Count(j.Job.Status.NumNodes, "node")) + dependents
}

// mayManage includes every coordinator, because only the API knows the accounts below those that name the viewer.
func mayManage(viewer page.Viewer, job *apiv1.Job) bool {
	return viewer.MayChange() && (viewer.UID == job.Owner.GetUid() || viewer.Role >= apiv1.Role_ROLE_COORDINATOR)
}

func (v *view) offeredActions() []action {
	viewer := v.request.Viewer
	return slices.DeleteFunc(actions(), func(a action) bool { return !mayManage(viewer, v.Job) || !a.applies(v.record, viewer) })
}

func (v *view) buttons() g.Node {
	return ui.Actions(g.Map(v.offeredActions(), func(a action) g.Node {
		return h.A(h.ID(a.verb), h.Class("button"), h.Href(v.path+"/"+a.verb), g.Text(ui.Capitalize(a.verb)+"…"))
	}))
}

func (a action) confirm(r *page.Request) (page.Response, error) {
	job, err := loadRecord(r)
	if err != nil {
		return page.Response{}, err
	}
	if !mayManage(r.Viewer, job.Job) {
		return page.Response{}, connect.NewError(connect.CodePermissionDenied,
			fmt.Sprintf("you may not %s job %s: that needs its owner or an operator, with a login that is not read-only", a.verb, job.name))
	}
	if !a.applies(job, r.Viewer) {
		return page.Redirect(job.path), nil
	}
	details := g.Group{ui.Facts(textFact("Name", job.Job.Spec.Name), textFact("User", job.Job.Owner.GetUser()), textFact("Array elements", job.elements)),
		h.P(g.Text(a.consequence(job))), job.arrayNotice(), job.holdNotice()}
	verb, fields := ui.Capitalize(a.verb), g.Group{ui.HiddenField(elementsField, job.elements)}
	if a.fields != nil {
		fields = append(fields, a.fields(r, job))
	} else if a.stopsJob && job.isRunning() {
		details = append(details, ui.Notice(ui.Warning, g.Text(describeUnsavedWork(r, job, false))))
	}
	return r.Confirm(page.Confirmation{
		Title: verb + " job " + job.name + "?", Details: details, Fields: fields,
		Action: job.path + "/" + a.verb, Button: verb + " job", Back: job.path, Danger: a.stopsJob && !job.hasEnded(),
	}), nil
}

// holdNotice has the reason for which Muster holds a job. It names the cost of a release, such as a start from the beginning.
func (j *record) holdNotice() g.Node {
	needed := j.Job.Status.Intervention
	return g.If(needed.GetKind() == apiv1.Intervention_KIND_HELD, ui.Notice(ui.Warning, h.ID("hold"), g.Text(sentence(needed.GetMessage()))))
}

// describeUnsavedWork counts a local checkpoint only for a job that keeps its nodes.
func describeUnsavedWork(r *page.Request, job *record, keepsNodes bool) string {
	ledger, err := listCheckpoints(r, job)
	if err != nil {
		return "Work since the job's last checkpoint is lost."
	}
	var save *apiv1.ResumePoint
	if keepsNodes && ledger.Local != nil && ledger.LocalSkipMessage == "" {
		save = ledger.Local
	} else if ledger.Resume != nil {
		save = checkpoint.Point(ledger.Resume)
	}
	lost := ui.Duration(jobreport.WorkSince(job.Attempts, save, r.Clock.Now))
	if save == nil {
		return fmt.Sprintf("No checkpoint is recorded: up to %s of work is lost.", lost)
	}
	return fmt.Sprintf("The last checkpoint is of %s. Unless the job saves when it is stopped, %s of work is lost.", describeSavedStep(save.Step), lost)
}

func (a action) perform(r *page.Request) (page.Response, error) {
	job, err := loadRecord(r)
	if err != nil {
		return page.Response{}, err
	}
	refusals, err := a.send(r, job.filter(cmp.Or(r.FormValue(elementsField), job.elements)))
	if err != nil {
		return page.Response{}, err
	}
	if len(refusals) > 0 {
		body := g.Group{ui.Heading("Could not " + a.verb + " job " + job.name), ui.Notice(ui.Bad, g.Text(sentence(refusals[0].Sentence))),
			h.P(ui.Link(job.path, "Back to the job"))}
		return page.Response{Title: "Refused", Body: body, Status: http.StatusConflict, Static: true}, nil
	}
	return page.Redirect(job.path), nil
}
