package jobdetail

import (
	"cmp"
	"fmt"
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// banner is what the person on call should know first: why the job does not train, its first error, and what helps.
func (v *view) banner() g.Node {
	status, last := v.Job.Status, v.lastAttempt()
	switch notice := jobreport.NoticeOf(last, v.clock.Now); {
	case status.State == apiv1.JobState_JOB_STATE_COMPLETED:
		return nil
	case v.hasEnded():
		cause := cmp.Or(status.Sentence, last.GetEndSentence(), describeExit(status))
		if remedy := jobreport.RemedyFor(v.Job, last.GetFailure()); remedy != "" {
			cause += "; " + remedy
		}
		isCancelled := status.State == apiv1.JobState_JOB_STATE_CANCELLED
		return renderBanner(ui.JobTone(status.State), sentence(cause), v.firstError(last),
			g.If(!isCancelled, v.helpButton("requeue", "Requeue")))
	case status.Intervention != nil:
		return renderBanner(ui.Bad, "This job needs a person. "+sentence(status.Intervention.Message),
			v.interventionError(), v.interventionHelp())
	case status.Completing && !v.isPending() && last != nil:
		return v.cleanupBanner(last)
	case v.isPending() && last != nil && jobreport.Failed(last):
		message := fmt.Sprintf("The job has not restarted yet. Attempt %d ended %s ago: %s", last.Number,
			ui.Duration(v.clock.Now.Sub(v.clock.OrNow(last.EndTime))), cmp.Or(last.EndSentence, failureName(last.Failure)))
		return renderBanner(ui.Warning, sentence(message), v.firstError(last), v.waitingHelp())
	case notice != nil:
		message := fmt.Sprintf("This attempt will be stopped at %s: %s", v.clock.Format(jobreport.NoticeEnd(notice)), notice.Sentence)
		return renderBanner(ui.Warning, message, nil, nil)
	}
	return nil
}

// cleanupBanner is for an attempt that has ended, but not yet on all its nodes.
func (v *view) cleanupBanner(last *apiv1.Attempt) g.Node {
	message := sentence(cmp.Or(last.EndSentence, "the job's tasks are being stopped"))
	silent := v.findSilentNodes()
	if silent == "" && !jobreport.Failed(last) {
		return nil
	}
	if silent == "" {
		return renderBanner(ui.Warning, message+" The job waits for its nodes to confirm that its tasks have ended.", v.firstError(last), nil)
	}
	message += fmt.Sprintf(" The job waits for %[1]s to confirm that its tasks have ended there. If %[1]s does not come back, "+
		"an operator must reboot it, or power it off and run: muster nodes fenced %[1]s --reason TEXT", silent)
	return renderBanner(ui.Bad, message, v.firstError(last), ui.ButtonLink(ui.WithQuery(ui.NodesPath, nil, "nodes", silent), "Show the nodes"))
}

// findSilentNodes returns a host list of the nodes that still have the job and do not answer; empty if none is known.
func (v *view) findSilentNodes() string {
	answer, _ := queryv1connect.NewNodeMapServiceClient(v.request.API).GetNodeMap(v.request.Context(), &queryv1.GetNodeMapRequest{
		JobId: v.Job.Id, Statuses: []queryv1.NodeStatus{queryv1.NodeStatus_NODE_STATUS_DOWN, queryv1.NodeStatus_NODE_STATUS_NOT_RESPONDING},
	})
	var names []string
	for _, node := range answer.GetNodes() {
		if slices.Contains(node.JobIds, v.Job.Id) {
			names = append(names, node.Name)
		}
	}
	notation.Sort(names)
	return notation.Fold(names)
}

func renderBanner(tone ui.Tone, message string, firstError, help g.Node) g.Node {
	return ui.Notice(tone, h.ID("banner"), g.Text(message), firstError, g.If(help != nil, h.Div(h.Class("buttons"), help)))
}

func describeExit(status *apiv1.JobStatus) string {
	state := ui.JobStateName(status.State)
	switch {
	case status.ExitSignal != 0:
		return fmt.Sprintf("%s by signal %d", state, status.ExitSignal)
	case status.ExitCode != 0:
		return fmt.Sprintf("%s with exit code %d", state, status.ExitCode)
	}
	return state
}

// interventionError shows the first error of the attempt that the intervention is about.
func (v *view) interventionError() g.Node {
	if v.Job.Status.Intervention.Kind != apiv1.Intervention_KIND_FAILING_STARTS {
		return v.firstError(v.lastAttempt())
	}
	for _, attempt := range slices.Backward(v.Attempts) {
		if attempt.EndTime != nil { // A retry may run, and have no error yet.
			return v.firstError(attempt)
		}
	}
	return nil
}

// firstError returns nil if an attempt, which may be nil, has no error that the viewer may see.
func (v *view) firstError(attempt *apiv1.Attempt) g.Node {
	found := attempt.GetFirstError()
	if found == nil && len(attempt.GetStoppedGroups()) > 0 {
		found = jobreport.FirstFailedStep(v.firstFailedSteps, attempt.Number).GetFirstError()
	}
	if found.GetText() == "" {
		return nil
	}
	return h.Div(h.Class("job-error"), renderError(fmt.Sprintf("First error of attempt %d: ", attempt.Number), found))
}

func renderError(label string, e *apiv1.ProgramError) g.Node {
	return g.Group{
		h.Div(g.Text(label), ui.Muted(jobreport.ErrorOrigin(e))),
		h.Pre(h.Class("job-last-lines"), g.Text(plainText([]byte(e.Text)))),
	}
}

// interventionHelp returns the buttons that help; nil if the viewer has none.
func (v *view) interventionHelp() g.Node {
	switch needed := v.Job.Status.Intervention; needed.Kind {
	case apiv1.Intervention_KIND_NO_PROGRESS:
		return v.helpButton("restart", "Restart")
	case apiv1.Intervention_KIND_STOPPED_GROUPS:
		return v.helpButton("release", "Release the stopped groups")
	case apiv1.Intervention_KIND_UNFENCED_NODES, apiv1.Intervention_KIND_TOO_FEW_NODES:
		return ui.ButtonLink(ui.NodesPath, "Show the nodes")
	}
	return v.waitingHelp()
}

// waitingHelp returns the buttons for a job that waits to restart; nil if it does not wait.
func (v *view) waitingHelp() g.Node {
	isHeld, label := v.Job.Status.Held != 0, "Retry now"
	if isHeld {
		label = "Release"
	}
	if release := v.helpButton("release", label); release != nil {
		canRollBack := isHeld && v.ledger.GetResume() != nil
		return g.Group{release, g.If(canRollBack, v.helpButton("restart", "Roll back"))}
	}
	return g.If(v.isPending(), ui.ButtonLink("#waiting", "Why it waits"))
}

// helpButton returns nil unless the viewer is offered that action.
func (v *view) helpButton(verb, label string) g.Node {
	isOffered := slices.ContainsFunc(v.offeredActions(), func(a action) bool { return a.verb == verb })
	return g.If(isOffered, h.A(h.ID("banner-"+verb), h.Class("button"), h.Href(v.path+"/"+verb), g.Text(label+"…")))
}
