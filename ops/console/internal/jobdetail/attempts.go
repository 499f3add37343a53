package jobdetail

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

const (
	// openAttempts rows are shown at once; maxAttempts bounds the table of a job that keeps failing in new ways.
	openAttempts = 5
	maxAttempts  = 200
)

// attempts lists the attempts with their causes and losses, newest first. Equal ones in a row share a row.
func (v *view) attempts() g.Node {
	faultyNode := v.latestFaultyNode()
	var rows []g.Node
	last, inOpenRows := len(v.Attempts)-1, 0
	for last >= 0 && len(rows) < maxAttempts {
		first := last
		for first > 0 && v.mayFold(v.Attempts[first-1], v.Attempts[first]) {
			first--
		}
		if len(rows) < openAttempts {
			inOpenRows = len(v.Attempts) - first
		}
		rows, last = append(rows, v.attemptRow(first, last, faultyNode)), first-1
	}
	heads := columns("Attempt", "Outcome", "Nodes", "Started", "Ran", "Resumed from", "Work lost", "Cause")
	open := min(len(rows), openAttempts)
	var earlier g.Node
	if len(rows) > open {
		unlisted := last + 1
		summary := ui.Count(len(v.Attempts)-inOpenRows-unlisted, "earlier attempt")
		if unlisted > 0 {
			summary += "; muster postmortem has all " + ui.Number(len(v.Attempts))
		}
		earlier = h.Details(h.ID("earlier-attempts"), h.Summary(g.Text(summary)), ui.Table(heads, rows[open:]))
	}
	return ui.Section("Attempts", h.ID("attempts"), ui.Table(heads, rows[:open]), earlier)
}

// nodeChanges lists the nodes that have left or joined running attempts, newest first.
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

// attemptRow shows the attempts with the indexes first to last by the last one, with the sums of their times.
func (v *view) attemptRow(first, last int, faultyNode *apiv1.Node) g.Node {
	attempt := v.Attempts[last]
	number, resumed := fmt.Sprint(attempt.Number), cmp.Or(jobreport.ResumedFrom(attempt, ui.Number), ui.None)
	var ran time.Duration
	for _, each := range v.Attempts[first : last+1] {
		ran += suspension.Elapsed(each, v.clock.Now)
	}
	numbers := g.Group{v.attemptLink(attempt)}
	if first < last {
		numbers = g.Group{v.attemptLink(v.Attempts[first]), g.Text("–"), numbers, h.Div(ui.Muted(ui.Count(last-first+1, "time")))}
	}
	return h.Tr(h.ID("attempt-"+number), h.Td(numbers),
		h.Td(outcomeBadge(attempt)), ui.TextCell(ui.Number(len(attempt.Placement.GetEpochs()))),
		h.Td(v.clock.Time(v.Attempts[first].StartTime)), ui.TextCell(ui.Duration(ran)), ui.TextCell(resumed),
		ui.TextCell(v.workLost(first, last)), h.Td(h.Class("job-cause"), v.cause(attempt, faultyNode), v.hang(attempt)))
}

func (v *view) attemptLink(attempt *apiv1.Attempt) g.Node {
	number := fmt.Sprint(attempt.Number)
	return ui.Link(v.link(zoomParameter, number, attemptParameter, number, stepParameter, "", rankParameter, ""), number)
}

// mayFold reports whether two attempts began at the same place and ended in the same way. The one that the URL chooses
// has a row of its own.
func (v *view) mayFold(a, b *apiv1.Attempt) bool {
	chosen, _ := parseNumber(v.request.Query().Get(attemptParameter))
	hasFailed := a.Failure != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	return hasFailed && a.Number != chosen && b.Number != chosen && storyOf(a) == storyOf(b)
}

// story is what tells an attempt from others.
type story struct {
	nodes                            int
	resumeStep, localStep, firstStep uint64
	hasSaved                         bool
	failure                          apiv1.FailureClass
	action                           apiv1.RecoveryAction
	faultNode, cause                 string
}

func storyOf(a *apiv1.Attempt) story {
	s := story{
		nodes: len(a.Placement.GetEpochs()), resumeStep: a.Resume.GetStep(), localStep: a.LocalResume.GetStep(), firstStep: a.FirstTrainingStep,
		hasSaved: a.HasSaved, failure: a.Failure, action: a.Action, faultNode: a.FaultNode, cause: a.EndSentence,
	}
	// The same error may have other numbers in it, and reach another rank first.
	if fingerprint := a.FirstError.GetFingerprint(); fingerprint != 0 {
		s.cause = fmt.Sprint(fingerprint)
	}
	return s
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

func (v *view) workLost(first, last int) string {
	if v.Attempts[last].Failure == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED || jobroles.HasOnlyServices(v.Job.Spec) {
		return ui.None
	}
	if v.ledgerErr != nil && !v.hasRestartedAfter(v.Attempts[last]) {
		return "unknown"
	}
	var upcoming *apiv1.ResumePoint
	if resume := v.ledger.GetResume(); resume != nil {
		upcoming = checkpoint.Point(resume)
	}
	var isUncertain bool
	var steps, seconds uint64
	for i := first; i <= last; i++ {
		resume := jobreport.ResumeAfter(v.Attempts, i, upcoming)
		moreSteps, moreSeconds := jobreport.Loss(v.Attempts[i], resume)
		steps, seconds = steps+moreSteps, seconds+moreSeconds
		isUncertain = isUncertain || resume == nil && moreSteps+moreSeconds > 0
	}
	lost := ui.Duration(secondsOf(seconds))
	if steps > 0 {
		lost += ", at least " + ui.Count(steps, "step")
	}
	if isUncertain { // Muster has no checkpoint, but the program may have its own.
		lost += ", unless the program resumes by itself"
	}
	return lost
}

func (v *view) hasRestartedAfter(attempt *apiv1.Attempt) bool {
	for _, later := range slices.Backward(v.Attempts) {
		if later.StartTime != nil {
			return later.Number > attempt.Number
		}
	}
	return false
}

func (v *view) cause(attempt *apiv1.Attempt, faultyNode *apiv1.Node) g.Node {
	var lines g.Group
	if e := attempt.FirstError; e.GetText() != "" {
		lines = append(lines, renderError("First error: ", e))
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
	if delay := jobreport.DetectedAfter(attempt); delay > 0 {
		facts = append(facts, g.Textf("Detected after %s. ", ui.Duration(delay)))
	}
	if action := jobreport.Decision(attempt); action != "" {
		if strings.HasPrefix(action, "restarted") && !v.hasRestartedAfter(attempt) {
			action = "to be " + action
		}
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
