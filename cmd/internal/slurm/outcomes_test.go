package slurm

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sacct"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	"github.com/muster-hpc/muster/cmd/internal/slurm/squeue"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// The expected answers in this file are those of a real Slurm in e2e/slurm/differential.

// clusterWithJob answers GetJob with steps and attempts of the test's choice.
type clusterWithJob struct {
	otherServices
	detail *apiv1.GetJobResponse
}

type otherServices = session.Cluster

type jobsWithDetail struct {
	apiv1connect.JobServiceClient
	detail *apiv1.GetJobResponse
}

func (c clusterWithJob) Jobs() apiv1connect.JobServiceClient {
	return jobsWithDetail{c.otherServices.Jobs(), c.detail}
}

func (j jobsWithDetail) GetJob(context.Context, *apiv1.GetJobRequest) (*apiv1.GetJobResponse, error) {
	return j.detail, nil
}

// runOnEndedJob runs a command on a cluster whose job 900 has ended as described, and returns the words that it prints.
func runOnEndedJob(t *testing.T, run func(context.Context, *session.Session) int, line string, status *apiv1.JobStatus, detail *apiv1.GetJobResponse) string {
	at := timestamppb.New(slurmtest.Day("14:00:00"))
	status.Attempt, status.SubmitTime, status.StartTime, status.EndTime = 1, at, at, at
	detail.Job = &apiv1.Job{Id: 900, Spec: &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_BATCH}, Status: status}
	c := slurmtest.Recorded(t)
	c.Add(detail.Job)
	c.StepList = append(c.StepList, detail.Steps...)
	s, stdout, stderr := c.Session(t, strings.Fields(line)...)
	dial := s.Dial
	s.Dial = func(ctx context.Context) (session.Cluster, error) {
		cluster, err := dial(ctx)
		return clusterWithJob{cluster, detail}, err
	}
	if code := run(t.Context(), s); code != 0 {
		t.Fatalf("%s: exit %d: %s", line, code, stderr)
	}
	return strings.Join(strings.Fields(stdout.String()), " ")
}

func batchStep(state apiv1.StepState, exits []*apiv1.TaskExit) []*apiv1.Step {
	return []*apiv1.Step{{JobId: 900, Id: record.BatchStep, Attempt: 1, State: state, Exits: exits}}
}

func TestEachEndIsRecordedAsInSlurm(t *testing.T) {
	const (
		failed, cancelled         = apiv1.JobState_JOB_STATE_FAILED, apiv1.JobState_JOB_STATE_CANCELLED
		stepFailed, stepCancelled = apiv1.StepState_STEP_STATE_FAILED, apiv1.StepState_STEP_STATE_CANCELLED
	)
	ends := func(code, signal uint32) []*apiv1.TaskExit { return slurmtest.Ends(0, 1, code, signal) }
	for _, test := range []struct {
		name   string
		status *apiv1.JobStatus
		steps  []*apiv1.Step
		want   string
	}{
		{"exit code", &apiv1.JobStatus{State: failed, ExitCode: 3}, batchStep(stepFailed, ends(3, 0)), "FAILED|3:0 FAILED|3:0"},
		{"signal", &apiv1.JobStatus{State: failed, ExitSignal: 11}, batchStep(stepFailed, ends(0, 11)), "FAILED|0:11 CANCELLED|0:11"},
		{"launch failure", &apiv1.JobStatus{State: failed, ExitSignal: 53}, batchStep(stepFailed, nil), "FAILED|0:53 CANCELLED|0:53"},
		{"cancelled", &apiv1.JobStatus{State: cancelled, ExitSignal: 15}, batchStep(stepCancelled, ends(0, 15)), "CANCELLED by 0|0:0 CANCELLED|0:15"},
		{"cancelled, exits with 0", &apiv1.JobStatus{State: cancelled, ExitSignal: 15}, batchStep(stepCancelled, ends(0, 0)), "CANCELLED by 0|0:0 COMPLETED|0:0"},
		{"cancelled, exits with 7", &apiv1.JobStatus{State: cancelled, ExitSignal: 15}, batchStep(stepCancelled, ends(7, 0)), "CANCELLED by 0|0:0 FAILED|7:0"},
		{"time limit", &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_TIMEOUT, ExitSignal: 15},
			batchStep(apiv1.StepState_STEP_STATE_TIMEOUT, ends(0, 15)), "TIMEOUT|0:0 CANCELLED|0:15"},
		{"node failure", &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_NODE_FAIL, ExitCode: 1},
			batchStep(apiv1.StepState_STEP_STATE_NODE_FAIL, nil), "NODE_FAIL|1:0 CANCELLED|0:0"},
		{"deadline", &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_DEADLINE}, nil, "DEADLINE|1:0"},
		{"failed dependency", &apiv1.JobStatus{State: cancelled, Reason: apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED}, nil, "CANCELLED|0:0"},
	} {
		got := runOnEndedJob(t, sacct.Run, "sacct -nP -j 900 -o State,ExitCode", test.status, &apiv1.GetJobResponse{Steps: test.steps})
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestAJobThatIsCancelledAfterARequeueHasBothRecords(t *testing.T) {
	detail := &apiv1.GetJobResponse{
		Steps:    batchStep(apiv1.StepState_STEP_STATE_CANCELLED, slurmtest.Ends(0, 1, 0, 15)),
		Attempts: []*apiv1.Attempt{{JobId: 900, Number: 1, FinalState: apiv1.JobState_JOB_STATE_PENDING}},
	}
	status := &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_CANCELLED, NodeList: "n1"}
	got := runOnEndedJob(t, sacct.Run, "sacct -DnP -j 900 -o JobID,State,NodeList", status, detail)
	if want := "900|REQUEUED|n1 900.batch|CANCELLED|None assigned 900|CANCELLED by 0|None assigned"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestASignalIsNamedAsByTheCLibrary(t *testing.T) {
	status := &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_FAILED, Reason: apiv1.WaitReason_WAIT_REASON_RAISED_SIGNAL, ExitSignal: 10}
	if got := runOnEndedJob(t, squeue.Run, "squeue -h -t all -j 900 -o %r", status, &apiv1.GetJobResponse{}); got != "RaisedSignal:10(User_defined_signal_1)" {
		t.Errorf("got %q", got)
	}
}

func TestThePartitionsDefaultMemoryIsShownAsRequested(t *testing.T) {
	for _, test := range []struct {
		cpus uint32
		want string
	}{{2, "1.50G"}, {4, "0"}} { // With more CPUs than tasks, the job has whole nodes.
		status := &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_COMPLETED, NumTasks: 2, NumCpus: test.cpus, MemoryMb: 3072}
		if got := runOnEndedJob(t, squeue.Run, "squeue -h -t all -j 900 -o %m", status, &apiv1.GetJobResponse{}); got != test.want {
			t.Errorf("%d CPUs: got %q, want %q", test.cpus, got, test.want)
		}
	}
}

func TestAccountingSortsTRESAndCountsHalfSizes(t *testing.T) {
	for options, want := range map[string]string{
		"-nP -o AllocTRES,QOS":         "billing=2,cpu=2,gres/gpu=1,mem=1.50G,node=1|normal",
		"-nP -o AllocTRES --noconvert": "billing=2,cpu=2,gres/gpu=1,mem=1536M,node=1",
		"--json":                       `"type": "mem", "name": "", "id": 2, "count": 1536`,
	} {
		status := &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_COMPLETED, NumNodes: 1, NumCpus: 2, NumGpus: 1, MemoryMb: 1536}
		if got := runOnEndedJob(t, sacct.Run, "sacct -j 900 "+options, status, &apiv1.GetJobResponse{}); !strings.Contains(got, want) {
			t.Errorf("%s: %q is not in %s", options, want, got)
		}
	}
}
