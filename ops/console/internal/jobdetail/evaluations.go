package jobdetail

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// maxEvaluationRows bounds the calls for one page, because each row reads the outputs of a job.
	maxEvaluationRows = 5
	// maxResultLength is in characters. A job's outputs can be far longer.
	maxResultLength = 200
)

// evaluated returns the checkpoints that were due for an evaluation, oldest first.
func (v *view) evaluated() []*apiv1.Checkpoint {
	return slices.DeleteFunc(slices.Clone(v.ledger.GetCheckpoints()), func(c *apiv1.Checkpoint) bool { return c.Evaluation == nil })
}

// evaluationState returns Good only for an evaluation whose job has completed.
func evaluationState(e *apiv1.CheckpointEvaluation) (tone ui.Tone, word string) {
	switch e.State {
	case apiv1.CheckpointEvaluation_STATE_ENDED:
		if state := apiv1.JobState(apiv1.JobState_value["JOB_STATE_"+e.Message]); state != apiv1.JobState_JOB_STATE_UNSPECIFIED {
			return ui.JobTone(state), ui.JobStateName(state)
		}
	case apiv1.CheckpointEvaluation_STATE_ACTIVE:
		return ui.Busy, "Submitted"
	}
	return ui.Neutral, ui.EnumWords(e.State.String(), "STATE_")
}

// evaluationLane marks each evaluation at the time of its checkpoint; nil if none is on the axis.
func (v *view) evaluationLane(axis ui.Axis) g.Node {
	events := map[ui.Tone][]event{}
	for _, c := range v.evaluated() {
		tone, word := evaluationState(c.Evaluation)
		text := fmt.Sprintf("Evaluation of %s: %s", describeSavedStep(c.Step), strings.ToLower(word))
		events[tone] = append(events[tone], event{checkpoint.Point(c).SaveTime.AsTime(), text})
	}
	var marks g.Group
	for _, tone := range slices.Sorted(maps.Keys(events)) { // Failures come last, so that no other mark covers them.
		for _, c := range clusterEvents(axis, events[tone], failureBins) {
			mark := "●"
			if tone == ui.Bad {
				mark = "×"
			}
			marks = append(marks, g.El("text", h.Class("job-evaluation "+tone.Class()), g.Attr("x", axis.X(c.first.at)),
				g.Attr("y", "20"), g.Text(mark), c.tooltip("evaluation")))
		}
	}
	if len(marks) == 0 {
		return nil
	}
	return h.Div(h.Class("job-chart"), h.Span(h.Class("job-lane muted"), g.Text("Evaluations")),
		h.SVG(h.Class("job-curve"), h.Height("28"), h.Role("group"), h.Aria("label", "Evaluations over time"), marks))
}

// evaluations lists the newest evaluations with what their jobs have published.
func (v *view) evaluations() g.Node {
	if v.Job.Spec.Evaluation == nil {
		return nil
	}
	var rows []g.Node
	for _, c := range slices.Backward(lastOf(v.evaluated(), maxEvaluationRows)) {
		job := g.Text(ui.None)
		if c.Evaluation.JobId != 0 {
			job = ui.JobLink(c.Evaluation.JobId)
		}
		rows = append(rows, h.Tr(ui.TextCell(describeSavedStep(c.Step)), h.Td(v.clock.Time(checkpoint.Point(c).SaveTime)), h.Td(job),
			h.Td(ui.Badge(evaluationState(c.Evaluation))), h.Td(h.Class("job-cause"), g.Text(v.describeResult(c.Evaluation)))))
	}
	counts := v.Job.Status.VerifiedCheckpoints
	totals := fmt.Sprintf("%s submitted, %d unfinished, %s skipped.",
		ui.Number(counts.GetEvaluations()), len(counts.GetActiveJobIds()), ui.Number(counts.GetSkippedEvaluations()))
	return ui.Section("Evaluations", h.ID("evaluations"), ui.Muted(totals),
		g.Iff(v.ledgerErr != nil, func() g.Node { return unavailable("checkpoints", v.ledgerErr) }),
		g.If(len(rows) > 0, ui.Table(columns("Checkpoint", "Saved", "Job", "State", "Result"), rows)))
}

// describeResult returns the outputs of a completed evaluation, or why it waits or was skipped.
func (v *view) describeResult(e *apiv1.CheckpointEvaluation) string {
	if e.State != apiv1.CheckpointEvaluation_STATE_ENDED {
		return ui.Capitalize(e.Message)
	}
	if tone, _ := evaluationState(e); tone != ui.Good {
		return ""
	}
	answer, err := apiv1connect.NewJobServiceClient(v.request.API).GetOutputs(v.request.Context(), &apiv1.GetOutputsRequest{JobId: e.JobId})
	if err != nil {
		return "Cannot be read now: " + errdetail.Sentence(err)
	}
	var outputs map[string]json.RawMessage
	if json.Unmarshal(answer.Json, &outputs) != nil {
		return ui.None // The job has published nothing.
	}
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(outputs)) {
		pairs = append(pairs, name+" = "+string(outputs[name]))
	}
	result := []rune(strings.Join(pairs, ", "))
	if len(result) > maxResultLength {
		result = append(result[:maxResultLength], '…')
	}
	return string(result)
}
