package jobdetail

import (
	"strconv"

	g "maragu.dev/gomponents"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// record is a job as the URL names it.
type record struct {
	// GetJobResponse has only the last steps of stepsAttempt.
	*apiv1.GetJobResponse
	// stepsAttempt is the attempt whose steps and output are shown: that of the URL, or the latest that has a step.
	stepsAttempt, totalSteps uint32
	firstFailedSteps         []*apiv1.Step
	// name is the id as people write it: "12", "12_3" or "12_[4-9]".
	name string
	// path is the URL of the job's page.
	path string
	// elements are the indexes that the page stands for; empty unless the job is part of an array.
	elements string
	// isPaused is set while the job may not be retried yet.
	isPaused bool
}

// loadRecord reads the job that the URL names by its id, or as an element of an array.
func loadRecord(r *page.Request) (*record, error) {
	word := r.PathValue("id")
	id, indexText, err := r.FindJob(word)
	if err != nil {
		return nil, err
	}
	request := &queryv1.GetJobDetailRequest{JobId: id}
	if attempt, err := parseNumber(r.Query().Get(attemptParameter)); err == nil {
		request.StepsAttempt = attempt
	}
	answer, err := queryv1connect.NewJobDetailServiceClient(r.API).GetJobDetail(r.Context(), request)
	if err != nil {
		return nil, err
	}
	job := &record{
		GetJobResponse: answer.Record, stepsAttempt: answer.StepsAttempt, totalSteps: answer.TotalSteps, firstFailedSteps: answer.FirstFailedSteps,
		name: word, path: ui.JobsPath + "/" + word, elements: indexText,
	}
	job.isPaused = job.Job.Status.NotBefore.AsTime().After(r.Clock.Now)
	if indexText == "" {
		job.name, job.elements = jobreport.Name(job.Job), job.Job.Status.ArrayIndexes
	}
	return job, nil
}

func parseNumber(text string) (uint32, error) {
	number, err := strconv.ParseUint(text, 10, 32)
	return uint32(number), err
}

func (j *record) isPending() bool { return j.Job.Status.State == apiv1.JobState_JOB_STATE_PENDING }
func (j *record) isRunning() bool { return j.Job.Status.State == apiv1.JobState_JOB_STATE_RUNNING }
func (j *record) hasEnded() bool  { return j.Job.Status.State >= apiv1.JobState_JOB_STATE_COMPLETED }

// lastAttempt returns nil before the first placement.
func (j *record) lastAttempt() *apiv1.Attempt {
	if len(j.Attempts) == 0 {
		return nil
	}
	return j.Attempts[len(j.Attempts)-1]
}

// view is a job with what several sections need.
type view struct {
	*record
	request *page.Request
	clock   ui.Clock

	ledger     *apiv1.ListCheckpointsResponse
	ledgerErr  error
	goodput    *apiv1.JobGoodput
	goodputErr error
}

func loadView(r *page.Request, job *record) *view {
	v := &view{record: job, request: r, clock: r.Clock}
	if len(job.Attempts) == 0 {
		return v
	}
	v.ledger, v.ledgerErr = listCheckpoints(r, job)
	answer, err := apiv1connect.NewGoodputServiceClient(r.API).GetGoodput(r.Context(), &apiv1.GetGoodputRequest{Filter: job.filter(job.elements)})
	v.goodputErr = err
	for _, goodput := range answer.GetJobs() {
		if goodput.JobId == job.Job.Id {
			v.goodput = goodput
		}
	}
	return v
}

func listCheckpoints(r *page.Request, job *record) (*apiv1.ListCheckpointsResponse, error) {
	return apiv1connect.NewCheckpointServiceClient(r.API).ListCheckpoints(r.Context(), &apiv1.ListCheckpointsRequest{JobId: job.Job.Id})
}

// filter selects the job, or elements of its array. An element may have the array's id, which alone would select all elements.
func (j *record) filter(elements string) *apiv1.JobFilter {
	if array := j.Job.Status.ArrayJobId; array != 0 {
		return &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: elements}}}
	}
	return &apiv1.JobFilter{JobIds: []uint32{j.Job.Id}}
}

// link returns the page's URL with changed parameters.
func (v *view) link(changes ...string) string {
	return ui.WithQuery(v.path, v.request.Query(), changes...)
}

// unavailable stands in for content that could not be read.
func unavailable(what string, err error) g.Node {
	if page.IsDenied(err) {
		return ui.Empty("You may not see this job's "+what, g.Text("Only the job's owner and operators may."))
	}
	return ui.Empty("The "+what+" cannot be read now", g.Text(errdetail.Sentence(err)))
}
