package jobdetail

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The fields of the restart form. recordField has the id of an array element's own record.
const stepField, reasonField, recordField = "from_step", "reason", "record"

func mayRestart(j *record, _ page.Viewer) bool {
	return !j.hasEnded() && j.Job.Status.Attempt > 0 && j.Job.Spec.Requeue && j.Job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH
}

func describeRestart(*record) string {
	return "The job gets notice and time to save, and restarts on the nodes that it has, with its remaining time. " +
		"If you choose a step, it restarts at once from that checkpoint, and abandons the later ones. Nothing is deleted."
}

func restartFields(r *page.Request, job *record) g.Node {
	choices := []ui.Option{{Label: "its newest checkpoint"}}
	ledger, _ := listCheckpoints(r, job) // A viewer who may not see them can only restart.
	for _, c := range slices.Backward(ledger.GetCheckpoints()) {
		choice := ui.Option{Value: strconv.FormatUint(c.Step, 10), Label: describeSavedStep(c.Step)}
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !c.Torn && !c.Pruned && !c.Excluded && !slices.Contains(choices, choice) {
			choices = append(choices, choice)
		}
	}
	return g.Group{ui.SelectField("Resume from", stepField, "", choices...), ui.TextField("Reason", reasonField, ""), ui.HiddenField(recordField, fmt.Sprint(job.Job.Id))}
}

func sendRestart(r *page.Request, _ *apiv1.JobFilter) ([]*apiv1.ErrorDetail, error) {
	restart := &apiv1.RestartRequest{Reason: strings.TrimSpace(r.FormValue(reasonField))}
	id, err := strconv.ParseUint(r.FormValue(recordField), 10, 32)
	if text := r.FormValue(stepField); text != "" && err == nil {
		restart.FromStep = new(uint64)
		*restart.FromStep, err = strconv.ParseUint(text, 10, 64)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, "the form names no job or no step; open it again")
	}
	change := page.UpdateJobs(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Restart{Restart: restart}})
	return change(r, &apiv1.JobFilter{JobIds: []uint32{uint32(id)}})
}
