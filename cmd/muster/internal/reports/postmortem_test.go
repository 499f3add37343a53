package reports

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func second(s int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(s, 0)) }

// tragedy is a job whose first attempt lost a node, whose second was ended by its code, and that waits now.
func tragedy() *inquest {
	resume := &apiv1.ResumePoint{Path: "/data/s90", Step: 90, Attempt: 1, SaveTime: second(190)}
	detail := &apiv1.GetJobResponse{
		Job: &apiv1.Job{Id: 17, Spec: &apiv1.JobSpec{Name: "gpt"}, Status: &apiv1.JobStatus{
			State: apiv1.JobState_JOB_STATE_PENDING, Attempt: 2, Reason: apiv1.WaitReason_WAIT_REASON_RESOURCES, Sentence: "waits for 2 nodes",
		}},
		Attempts: []*apiv1.Attempt{
			{JobId: 17, Number: 1, PlaceTime: second(95), StartTime: second(100), FaultTime: second(200), EndTime: second(212),
				Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: "n7", EndSentence: "node n7 fell silent",
				Progress: &apiv1.Progress{Step: 100}, Action: apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE},
			{JobId: 17, Number: 2, PlaceTime: second(213), StartTime: second(214), EndTime: second(274), Resume: resume,
				Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Progress: &apiv1.Progress{Step: 130},
				Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE},
		},
		Steps: []*apiv1.Step{
			{JobId: 17, Id: 0, Attempt: 2, NodeList: "n[7-8]", FirstFailure: &apiv1.FailedTask{Rank: 9, Node: 8, Signal: 6, Time: second(273), LastLines: "loss nan\n\tabort\n"}},
			{JobId: 17, Id: 1, Attempt: 2, NodeList: "n8", FirstFailure: &apiv1.FailedTask{Rank: 0, Node: 8, Code: 1, Time: second(274)}},
		},
	}
	return &inquest{
		job: detail.Job, detail: detail, resume: &apiv1.ResumePoint{Path: "/data/s120", Step: 120, Attempt: 2, SaveTime: second(260)},
		nodes: map[uint32]*apiv1.Node{
			7: {Number: 7, Spec: &apiv1.NodeSpec{Name: "n7"}, Conditions: []*apiv1.Condition{
				{Owner: "gpu", Reason: "GPU 3 fell off the bus (XID 79)", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED}}},
			8: {Number: 8, Spec: &apiv1.NodeSpec{Name: "n8"}},
		},
	}
}

func TestAPostmortemNamesWhatFailedFirstWhatItCostAndWhatFollows(t *testing.T) {
	time.Local = time.UTC
	q := tragedy()
	failures, err := q.attempts(0)
	if err != nil || len(failures) != 2 {
		t.Fatalf("%v, %v", failures, err)
	}
	var out bytes.Buffer
	for _, f := range failures {
		f.print(&cli.App{Out: &out}, q)
	}
	want := `Job 17 gpt, attempt 1 of 2: hardware
  Cause           node n7 fell silent
  Faulty node     n7
  Node condition  gpu: GPU 3 fell off the bus (XID 79)
  Ended           1970-01-01 00:03:32
  Detected        12 s after the failure
  Lost            at least 10 training steps, and 0:10 of this attempt
  Action          restarted in place; lost nodes are replaced
  Next            attempt 2 started at 1970-01-01 00:03:34, from step 90 (/data/s90)
Job 17 gpt, attempt 2 of 2: user-code
  First failed task  rank 9 of step 17.0 on n8: signal 6 (Aborted)
  Ended              1970-01-01 00:04:34
  Lost               at least 10 training steps, and 0:14 of this attempt
  Action             requeued
  Next               the job is pending (Resources: waits for 2 nodes) and will restart from step 120 (/data/s120)
  Last output:
    loss nan
        abort
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	if _, err := q.attempts(3); err == nil || !strings.Contains(err.Error(), "no record of attempt 3") {
		t.Errorf("an attempt that never was: %v", err)
	}
}

func TestWhatFollowsOnTheLastAttemptDependsOnTheJob(t *testing.T) {
	for want, change := range map[string]func(*apiv1.JobStatus){
		"`muster release 17` it restarts from step 120":            func(s *apiv1.JobStatus) { s.Held = 1 },
		"no restart: the job ended as FAILED; see its last output": func(s *apiv1.JobStatus) { s.State, s.EndTime = apiv1.JobState_JOB_STATE_FAILED, second(274) },
	} {
		q := tragedy()
		change(q.job.Status)
		failures, err := q.attempts(2)
		if err != nil || !strings.Contains(failures[0].Next, want) {
			t.Errorf("%v, %v; expected %q", failures, err, want)
		}
	}
}

func TestAHoldForALostCheckpointPredictsNoResumePoint(t *testing.T) {
	q := tragedy()
	q.job.Status.Held, q.job.Status.Intervention = 1, &apiv1.Intervention{Message: "held: copy the file"}
	q.detail.Attempts[1].LackedCheckpoint = true
	if failures, err := q.attempts(2); err != nil || failures[0].Next != "the job is held: copy the file" {
		t.Errorf("%v, %v", failures, err)
	}
}

func TestARestartWithoutAKnownCheckpointIsNotCalledACertainLoss(t *testing.T) {
	q := tragedy()
	q.detail.Attempts[1].Resume = nil
	failures, err := q.attempts(1)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	failures[0].print(&cli.App{Out: &out}, q)
	for _, want := range []string{"of this attempt" + unlessResumedAlone, "from the beginning" + unlessResumedAlone} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("want %q in\n%s", want, out.String())
		}
	}
}

func TestWhatAStrangerMayNotSeeIsNotReportedAsAbsent(t *testing.T) {
	q := tragedy()
	q.isRestricted, q.resume = true, nil
	q.detail.Attempts[1].Resume.Path, q.detail.Steps[0].FirstFailure.LastLines = "", ""
	failures, err := q.attempts(0)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	for _, f := range failures {
		f.print(&cli.App{Out: &out}, q)
	}
	text := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"Lost at least 10 training steps", "from step 90 Job 17", "Lost " + notShown, "if it has one (" + notShown, "Last output " + notShown} {
		if !strings.Contains(text, want) || strings.Contains(text, "from the beginning") {
			t.Errorf("want %q in\n%s", want, out.String())
		}
	}
}
