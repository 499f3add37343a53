package jobdetail

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// The fields of the restart form. recordField has the id of an array element's own record.
const stepField, reasonField, recordField = "from_step", "reason", "record"

// restartCheckTimeout leaves the form half of a page's time.
const restartCheckTimeout = 10 * time.Second

func mayRestart(j *record, _ page.Viewer) bool {
	return !j.hasEnded() && j.Job.Status.Attempt > 0 && j.Job.Spec.Requeue && j.Job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH
}

func describeRestart(j *record) string {
	if !j.isRunning() {
		return "The job is released if it is held, and starts again when it has nodes."
	}
	return "The job keeps its nodes and its remaining time."
}

// restartFields has the cost of each choice in its label, and a notice that the script shows for the chosen one.
func restartFields(r *page.Request, job *record) g.Node {
	choices := []ui.Option{{Label: "its newest checkpoint"}}
	var notices g.Group
	if job.isRunning() {
		wait := "It gets notice, and restarts" + jobreport.RestartWait(job.Protection, "the cluster's grace period") + ". "
		notices = append(notices, ui.Notice(ui.Warning, ui.ShownFor(stepField, ""), g.Text(wait+describeUnsavedWork(r, job, true))))
	}
	ledger, _ := listCheckpoints(r, job) // A viewer who may not see them can only restart.
	for _, rollback := range jobreport.Rollbacks(job.GetJobResponse, ledger.GetCheckpoints(), r.Clock.Now) {
		step := strconv.FormatUint(rollback.Save.Step, 10)
		label := fmt.Sprintf("%s: loses %s; %s", describeSavedStep(rollback.Save.Step), ui.Duration(rollback.Lost), jobreport.SaveState(rollback.Save, false))
		choices = append(choices, ui.Option{Value: step, Label: label})
		notices = append(notices, renderRollback(job, rollback, ui.ShownFor(stepField, step), g.Attr("hidden")))
	}
	return g.Group{warnOfNoRestart(r, job), ui.SelectField("Resume from", stepField, "", choices...), notices,
		ui.TextField("Reason", reasonField, ""), ui.HiddenField(recordField, fmt.Sprint(job.Job.Id))}
}

func renderRollback(job *record, rollback jobreport.Rollback, attributes ...g.Node) g.Node {
	tone, text := ui.Warning, fmt.Sprintf("The job gets no time to save, and goes on from %s: %s of work is lost. "+
		"Later checkpoints are abandoned, and none is deleted.", describeSavedStep(rollback.Save.Step), ui.Duration(rollback.Lost))
	if doubt := rollback.Doubt(); doubt != "" {
		tone, text = ui.Bad, "This checkpoint may be a bad choice: "+doubt+". "+text
	}
	if caveat := jobreport.RollbackCaveat(job.Job.Spec); caveat != "" {
		text += " " + sentence(caveat)
	}
	return ui.Notice(tone, g.Group(attributes), g.Text(text))
}

// warnOfNoRestart asks what `muster restart` asks before it stops a job.
func warnOfNoRestart(r *page.Request, job *record) g.Node {
	if !job.isRunning() {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), restartCheckTimeout)
	defer cancel()
	answer, err := apiv1connect.NewPlanServiceClient(r.API).ExplainJob(ctx, &apiv1.ExplainJobRequest{JobId: job.Job.Id})
	if err != nil {
		return ui.Notice(ui.Warning, g.Text(sentence("it is unknown whether the job would start again: "+errdetail.Sentence(err))))
	}
	check := answer.Restart
	return g.If(check.GetCauseMessage() != "",
		ui.Notice(ui.Bad, g.Text(sentence("the job would not start again: "+check.GetCauseMessage()+"; "+check.GetRemedyMessage()))))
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
