package rest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/jobdesc"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/requestid"
)

func submitJob(ctx context.Context, c *call) *failure {
	c.warnOfParameters()
	body, failed := c.readBody()
	if failed != nil {
		return failed
	}
	parsed := jobdesc.Parse(body, c.caller, time.Now())
	for _, remark := range parsed.Warnings {
		c.reply.warn(remark.Source, remark.Text)
	}
	if parsed.Job == nil {
		failed := &failure{status: http.StatusBadRequest}
		for _, remark := range parsed.Errors {
			failed.errors = append(failed.errors, parsingError(remark.Source, remark.Source+": "+remark.Text))
		}
		return failed
	}
	answer, err := c.cluster.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: requestid.New(), Jobs: []*apiv1.JobSubmission{parsed.Job}})
	if err != nil {
		return failureOf(err, "job")
	}
	result := answer.Results[0]
	if refusal := result.Refusal; refusal != nil {
		return refusalOf(refusal.Reason, "job", refusal.Sentence)
	}
	for _, message := range result.Warnings {
		c.reply.warn("job", message)
	}
	c.reply.body = document.Object{
		{Key: "job_id", Value: result.JobId},
		{Key: "step_id", Value: "batch"},
		{Key: "job_submit_user_msg", Value: strings.Join(result.Warnings, "\n")},
	}
	return nil
}

// namedJob reads the path's job: "17", "17_3" or "17+1".
func (c *call) namedJob() (*fetch.Named, *failure) {
	word := c.request.PathValue("name")
	named := &fetch.Named{}
	if named.Add(word) != nil || named.Count != 1 {
		return nil, invalidQuery("job_id", fmt.Sprintf("%.100q is not a job ID such as 17 or 17_3", word))
	}
	return named, nil
}

func cancelJob(ctx context.Context, c *call) *failure {
	c.reply.body = document.Object{{Key: "status", Value: document.List()}}
	request, failed := c.readCancellation()
	if failed != nil {
		return failed
	}
	answer, err := c.cluster.Jobs().CancelJobs(ctx, request)
	if err != nil {
		return failureOf(err, "job_id")
	}
	for _, refusal := range answer.Refusals {
		if refusal.Reason != "JOB_ENDED" {
			return refusalOf(refusal.Reason, "job_id", refusal.Sentence)
		}
		c.reply.warn("job_id", refusal.Sentence)
	}
	return nil
}

func (c *call) readCancellation() (*apiv1.CancelJobsRequest, *failure) {
	named, failed := c.namedJob()
	if failed != nil {
		return nil, failed
	}
	if named.Empty() {
		return nil, invalidQuery("job_id", "the components of a job end together; name the job")
	}
	// Ignoring a misspelt "signal" would end the job.
	if others := c.otherParameters("signal", "flags"); len(others) > 0 {
		return nil, invalidQuery(others[0], "this parameter is unknown; only signal and flags are read")
	}
	request := &apiv1.CancelJobsRequest{RequestId: requestid.New(), Filter: &apiv1.JobFilter{JobIds: named.IDs, Elements: named.Elements}}
	if _, isGiven := c.query["signal"]; isGiven { // an empty one must not end the job either
		name := c.parameter("signal")
		signal, err := value.Signal(name)
		if err != nil {
			return nil, invalidQuery("signal", fmt.Sprintf("%.100q is not a signal such as USR1 or 10", name))
		}
		if signal != int(syscall.SIGKILL) { // in Slurm, SIGKILL cancels
			request.Signal = uint32(signal)
		}
	}
	for _, flag := range c.flags() {
		switch flag {
		case "BATCH_JOB":
			request.BatchOnly = request.Signal != 0
		case "FULL_JOB":
			request.Full = request.Signal != 0
		case "HURRY", "NO_SIBLING_JOBS", "VERBOSE": // there are no burst buffers or federations, and errors are always reported
		default:
			return nil, invalidQuery("flags", fmt.Sprintf("%.100q is not supported; use BATCH_JOB or FULL_JOB", flag))
		}
	}
	return request, nil
}
