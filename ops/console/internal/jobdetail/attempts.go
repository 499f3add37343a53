package jobdetail

import (
	"fmt"
	"slices"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/ops/jobreport"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

const (
	// openAttempts are shown at once; maxAttempts bounds the table of a job that restarts in a loop.
	openAttempts = 5
	maxAttempts  = 200
)

// attempts lists the attempts with their causes and losses, newest first.
func (v *view) attempts() g.Node {
	shown := lastOf(v.Attempts, maxAttempts)
	faultyNode := v.latestFaultyNode()
	var rows []g.Node
	for i := len(v.Attempts) - 1; i >= len(v.Attempts)-len(shown); i-- {
		rows = append(rows, v.attemptRow(i, faultyNode))
	}
	heads := columns("Attempt", "Outcome", "Nodes", "Started", "Ran", "Resumed from", "Work lost", "Cause")
	open := min(len(rows), openAttempts)
	var earlier g.Node
	if len(rows) > open {
		summary := ui.Count(len(rows)-open, "earlier attempt")
		if len(shown) < len(v.Attempts) {
			summary += "; muster postmortem has all " + ui.Number(len(v.Attempts))
		}
		earlier = h.Details(h.ID("earlier-attempts"), h.Summary(g.Text(summary)), ui.Table(heads, rows[open:]))
	}
	return ui.Section("Attempts", h.ID("attempts"), ui.Table(heads, rows[:open]), earlier)
}

// nodeChanges lists the nodes that have left running attempts, newest first.
func (v *view) nodeChanges() g.Node {
	var rows []g.Node
	for _, attempt := range slices.Backward(v.Attempts) {
		for _, change := range slices.Backward(attempt.Membership.GetChanges()) {
			rows = append(rows, h.Tr(ui.TextCell(fmt.Sprint(attempt.Number)), h.Td(v.clock.Time(change.Time)),
				h.Td(h.Class("job-cause"), g.Text(sentence(jobreport.NodeChange(change))))))
		}
	}
	if len(rows) == 0 {
		return nil
	}
	return ui.Section("Node changes", h.ID("node-changes"), ui.Table(columns("Attempt", "Time", "Change"), rows[:min(len(rows), maxAttempts)]))
}

// warnings are what slows the running attempt, and what was observed of the last one.
func (v *view) warnings() g.Node {
	if last := v.lastAttempt(); last != nil && (last.EndTime == nil || len(last.Warnings) > 0) {
		return g.Map(jobreport.Warnings(last), func(text string) g.Node { return ui.Notice(ui.Warning, g.Text(sentence(text))) })
	}
	return nil
}

// latestFaultyNode returns the node of the latest failure, whose present findings may explain it; nil if there is none to read.
func (v *view) latestFaultyNode() *apiv1.Node {
	for _, attempt := range slices.Backward(v.Attempts) {
		if attempt.FaultNode == "" {
			continue
		}
		request := &apiv1.ListNodesRequest{Names: []string{attempt.FaultNode}}
		answer, err := apiv1connect.NewClusterServiceClient(v.request.API).ListNodes(v.request.Context(), request)
		if err != nil || len(answer.Nodes) == 0 {
			return nil // the node may have been removed
		}
		return answer.Nodes[0]
	}
	return nil
}

func (v *view) attemptRow(i int, faultyNode *apiv1.Node) g.Node {
	attempt := v.Attempts[i]
	number, resumed := fmt.Sprint(attempt.Number), ui.None
	if _, isAsNamed := checkpoint.Resumed(attempt); !isAsNamed {
		resumed = "before step " + ui.Number(attempt.FirstTrainingStep)
	} else if attempt.LocalResume != nil {
		resumed = "local step " + ui.Number(attempt.LocalResume.Step)
	} else if attempt.Resume != nil {
		resumed = describeSavedStep(attempt.Resume.Step)
	}
	return h.Tr(h.ID("attempt-"+number), h.Td(ui.Link(v.link(zoomParameter, number, attemptParameter, number, stepParameter, "", rankParameter, ""), number)),
		h.Td(outcomeBadge(attempt)), ui.TextCell(ui.Number(len(attempt.Placement.GetEpochs()))),
		h.Td(v.clock.Time(attempt.StartTime)), ui.TextCell(ui.Duration(v.runTime(attempt))), ui.TextCell(resumed),
		ui.TextCell(v.workLost(i)), h.Td(h.Class("job-cause"), v.cause(attempt, faultyNode), v.hang(attempt)))
}

func outcomeBadge(attempt *apiv1.Attempt) g.Node {
	switch outcome := jobreport.Outcome(attempt); {
	case outcome == "preemption":
		return ui.Badge(ui.Warning, "Preempted")
	case attempt.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:
		return ui.Badge(ui.Neutral, ui.Capitalize(outcome))
	case jobreport.Failed(attempt):
		return ui.Badge(ui.Bad, failureName(attempt.Failure))
	case attempt.Failure != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED:
		return ui.Badge(ui.Neutral, failureName(attempt.Failure))
	case attempt.EndTime != nil:
		return ui.JobBadge(attempt.FinalState)
	}
	return ui.Badge(ui.Busy, ui.EnumWords(attempt.State.String(), "ATTEMPT_STATE_"))
}

func (v *view) workLost(i int) string {
	attempt := v.Attempts[i]
	if attempt.Failure == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return ui.None
	}
	hasRestarted := slices.ContainsFunc(v.Attempts[i+1:], func(later *apiv1.Attempt) bool { return later.StartTime != nil })
	if v.ledgerErr != nil && !hasRestarted {
		return "unknown"
	}
	var upcoming *apiv1.ResumePoint
	if resume := v.ledger.GetResume(); resume != nil {
		upcoming = checkpoint.Point(resume)
	}
	resume := jobreport.ResumeAfter(v.Attempts, i, upcoming)
	steps, seconds := jobreport.Loss(attempt, resume)
	lost := ui.Duration(secondsOf(seconds))
	if steps > 0 {
		lost += ", at least " + ui.Count(steps, "step")
	}
	if resume == nil && steps+seconds > 0 { // Muster has no checkpoint, but the program may have its own.
		lost += ", unless the program resumes by itself"
	}
	return lost
}

func (v *view) cause(attempt *apiv1.Attempt, faultyNode *apiv1.Node) g.Node {
	var lines g.Group
	if e := attempt.FirstError; e.GetText() != "" {
		origin := h.Span(h.Class("muted"), g.Text(jobreport.ErrorOrigin(e)))
		lines = append(lines, h.Div(g.Text("First error: "), origin), h.Pre(h.Class("job-last-lines"), g.Text(plainText([]byte(e.Text)))))
	}
	if attempt.EndSentence != "" {
		lines = append(lines, h.Div(g.Text(sentence(attempt.EndSentence))))
	}
	if !jobreport.Failed(attempt) {
		return lines
	}
	if faultyNode != nil && faultyNode.Spec.GetName() == attempt.FaultNode {
		for _, finding := range jobreport.Findings(faultyNode, attempt) {
			lines = append(lines, h.Div(g.Text(finding)))
		}
	}
	for _, evidence := range append(jobreport.Evidence(attempt.Diagnosis), jobreport.OtherFailedNodes(attempt)...) {
		if evidence != attempt.EndSentence {
			lines = append(lines, h.Div(g.Text(sentence(evidence))))
		}
	}
	var facts g.Group
	if attempt.FaultNode != "" {
		facts = append(facts, g.Text("Faulty node "), ui.NodeLink(attempt.FaultNode), g.Text(". "))
	}
	if attempt.FaultTime != nil && attempt.EndTime != nil {
		facts = append(facts, g.Textf("Detected after %s. ", ui.Duration(attempt.EndTime.AsTime().Sub(attempt.FaultTime.AsTime()))))
	}
	if action := jobreport.Decision(attempt); action != "" {
		facts = append(facts, g.Text(sentence(action)))
	}
	return append(lines, h.Div(h.Class("muted"), facts), v.firstFailedTask(attempt))
}

func (v *view) firstFailedTask(attempt *apiv1.Attempt) g.Node {
	step := jobreport.FirstFailedStep(v.firstFailedSteps, attempt.Number)
	if step == nil {
		return nil
	}
	task := step.FirstFailure
	how := fmt.Sprint("exit code ", task.Code)
	if task.Signal != 0 {
		how = fmt.Sprint("signal ", task.Signal)
	}
	link := ui.Link(v.outputLink(step, task.Rank, task.LastLines != ""), fmt.Sprintf("rank %d of step %s", task.Rank, stepWord(step.Id)))
	// Last lines are output, which the page shows only to those who may read the job's data.
	showsLines := task.LastLines != "" && v.ledgerErr == nil
	return g.Group{
		h.Div(g.Text("First failed task: "), link, g.Text(", "+how+".")),
		g.If(showsLines, h.Pre(h.Class("job-last-lines"), g.Text(plainText([]byte(task.LastLines))))),
	}
}

// describeSavedStep names the step of a checkpoint, which is 0 if it is not known.
func describeSavedStep(step uint64) string {
	if step == 0 {
		return "an unknown step"
	}
	return "step " + ui.Number(step)
}
