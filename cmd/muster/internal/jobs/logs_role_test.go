package jobs

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/job/joblogs"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// restartedReplica is a job whose steps 0 and 3 are those of replica 0, and share a file. Step 1 is replica 1, and step 2 the trainer.
type restartedReplica struct {
	apiv1connect.JobServiceClient
	apiv1connect.LogServiceClient
	looks int
}

func (*restartedReplica) GetRoles(context.Context, *apiv1.GetRolesRequest) (*apiv1.GetRolesResponse, error) {
	return &apiv1.GetRolesResponse{Roles: []*apiv1.RoleStatus{{}}}, nil
}

// GetJob has step 3, and the job's end, from the second look on.
func (c *restartedReplica) GetJob(context.Context, *apiv1.GetJobRequest) (*apiv1.GetJobResponse, error) {
	job := &apiv1.GetJobResponse{Job: &apiv1.Job{
		Spec:   &apiv1.JobSpec{Roles: []*apiv1.JobRole{{Name: "trainer"}, {Name: "web", Service: true}}},
		Status: &apiv1.JobStatus{Attempt: 1, State: apiv1.JobState_JOB_STATE_COMPLETED},
	}}
	replica := func(id uint32) *apiv1.StepSpec {
		return &apiv1.StepSpec{Role: new(uint32(1)), Group: &apiv1.StepGroup{Index: id}}
	}
	for id, spec := range []*apiv1.StepSpec{replica(0), replica(1), {Role: new(uint32(0))}, replica(0)} {
		job.Steps = append(job.Steps, &apiv1.Step{Id: uint32(id), Attempt: 1, Spec: spec, NumTasks: uint32(id + 1)})
	}
	if c.looks++; c.looks == 1 {
		job.Steps, job.Job.Status.State = job.Steps[:3], apiv1.JobState_JOB_STATE_RUNNING
	}
	return job, nil
}

func (*restartedReplica) ReadLog(_ context.Context, r *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	text, offset := []string{"a\nb\n", "other\n", "loss\n", "a\nb\nc\n"}[*r.StepId], r.Offset
	if r.TailLines > 0 {
		offset = uint64(strings.LastIndex(text[:len(text)-1], "\n") + 1)
	}
	size := uint64(len(text))
	return &apiv1.ReadLogResponse{
		Attempt: 1, Tasks: 1, Path: fmt.Sprint(*r.StepId % 3), Data: []byte(text[offset:]), Offset: offset, NextOffset: &size, Size: size, End: new(true),
	}, nil
}

func TestARolesOutputIsPrintedOnceAcrossRestarts(t *testing.T) {
	for _, c := range []struct {
		request logRequest
		tail    *uint32
		want    string
	}{
		{logRequest{role: "web", replica: -1}, nil, "web.0: a\nweb.0: b\nweb.0: c\nweb.1: other\n"},
		{logRequest{role: "web", replica: -1}, new(uint32(1)), "web.0: c\nweb.1: other\n"},
		{logRequest{role: "trainer", replica: -1}, nil, "loss\n"},
		{logRequest{role: "web", follow: true}, nil, "a\nb\nc\n"},
		{logRequest{role: "web", follow: true}, new(uint32(1)), "b\nc\n"},
		{logRequest{role: "web", follow: true}, new(uint32(0)), "c\n"},
	} {
		var out bytes.Buffer
		job, _ := (&restartedReplica{looks: 1}).GetJob(t.Context(), nil)
		api := &restartedReplica{}
		logs := &roleLogs{logRequest: c.request, jobs: api, template: joblogs.Printer{Logs: api, Tail: c.tail, Stdout: &out, Stderr: &out}}
		if err := logs.print(t.Context(), job); err != nil || out.String() != c.want {
			t.Errorf("%+v: got %q, %v; want %q", c.request, out.String(), err, c.want)
		}
	}
}

func TestARankWithoutAStepNamesTheStepsThatHaveIt(t *testing.T) {
	job, _ := (&restartedReplica{looks: 1}).GetJob(t.Context(), nil)
	if err := refuseRankOfScript(logRequest{word: "17", rank: 2}, job); !strings.Contains(err.Error(), "rank 2 is in 17.2, 17.3;") {
		t.Error(err)
	}
}
