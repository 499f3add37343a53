package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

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
		f.write(&app{out: &out}, q)
	}
	want := `Job 17 gpt, attempt 1 of 2: hardware
  Cause           node n7 fell silent
  Faulty node     n7
  Node condition  gpu: GPU 3 fell off the bus (XID 79)
  Ended           1970-01-01 00:03:32
  Detected        12 s after the failure
  Lost            10 training steps, 0:10
  Action          restarted in place; lost nodes are replaced
  Next            attempt 2 started at 1970-01-01 00:03:34, from step 90 (/data/s90)
Job 17 gpt, attempt 2 of 2: user-code
  First failed task  rank 9 of step 17.0 on n8: signal 6 (Aborted)
  Ended              1970-01-01 00:04:34
  Lost               10 training steps, 0:14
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

func TestANoticeIsReadWithoutAskingAnybodyInTheJob(t *testing.T) {
	file := filepath.Join(t.TempDir(), "notice")
	for name, text := range map[string]string{"SLURM_JOB_ID": "17", "MUSTER_JOB_ID": "17", "MUSTER_ATTEMPT": "2", noticeVariable: file} {
		t.Setenv(name, text)
	}
	if code, stdout, stderr := call(t, "notice"); code != exitNoNotice || !strings.Contains(stdout, "no termination notice") || stderr != "" {
		t.Errorf("without a notice: exit %d, %q, %q", code, stdout, stderr)
	}
	go func() {
		time.Sleep(200 * time.Millisecond)
		now := time.Now().UTC()
		text := `{"cause":"drain","sentence":"n7 is drained: fan","time":"` + now.Format(time.RFC3339Nano) + `","end":"` + now.Add(10*time.Minute).Format(time.RFC3339Nano) + `"}`
		if err := os.WriteFile(file+"~", []byte(text), 0o600); err != nil {
			t.Error(err)
		}
		if err := os.Rename(file+"~", file); err != nil {
			t.Error(err)
		}
	}()
	if code, stdout, _ := call(t, "notice", "--wait"); code != 0 || !strings.HasPrefix(stdout, "Job 17 will be stopped in 59") || !strings.Contains(stdout, "n7 is drained: fan") {
		t.Errorf("with a notice: exit %d, %q", code, stdout)
	}
	code, stdout, _ := call(t, "notice", "--json")
	var got struct {
		JobID       int `json:"jobId"`
		SecondsLeft int `json:"secondsLeft"`
		Notice      struct {
			Cause string `json:"cause"`
		} `json:"notice"`
	}
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || code != 0 || got.JobID != 17 || got.SecondsLeft < 590 || got.Notice.Cause != "NOTICE_CAUSE_DRAIN" {
		t.Errorf("as JSON: exit %d, %s, %v", code, stdout, err)
	}
}

func TestACheckpointIsFoundByItsPathOrItsStep(t *testing.T) {
	complete := apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	of := &chosen{job: &apiv1.Job{Id: 17}, ledger: []*apiv1.Checkpoint{
		{Path: "/data/a", Step: 10, Verdict: complete}, {Path: "/data/b", Step: 20, Verdict: complete}, {Path: "/data/c", Step: 20, Verdict: complete, Pruned: true},
	}}
	for name, want := range map[string]string{"/data/a": "/data/a", "/data/../data/b": "/data/b", "10": "/data/a", "20": "/data/b", "30": "", "c": ""} {
		got, err := of.find(name)
		if got.GetPath() != want || want == "" && (err == nil || !strings.Contains(err.Error(), "muster checkpoint list 17")) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	e := &apiv1.Checkpoint{Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL, Pinned: true, Reason: "a shard\nis missing"}
	if got := checkpointState(e, false); got != `partial, pinned (a shard\nis missing)` {
		t.Errorf("%s", got)
	}
}

func TestGoodputOfOneJobIsToldInFullAndOfManyInATable(t *testing.T) {
	one := &apiv1.JobGoodput{JobId: 17, EttrPpm: 912_345, Restarts: 1, HardwareFailures: 1, SaveMs: 35_000, SaveIntervalMs: 2_520_000, BestIntervalMs: 1_200_000, MttfS: 36_000,
		Split: &apiv1.TimeSplit{UsefulMs: 9_000_000, RecomputedMs: 1_000_000}, Advice: []string{"Save more often."}}
	var out bytes.Buffer
	a := &app{out: &out}
	if err := a.printGoodput(&apiv1.GetGoodputResponse{Jobs: []*apiv1.JobGoodput{one}}, []uint32{17}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"91.2 %", "every 42:00", "20:00, at a mean time to failure of 10:00:00", "useful      2:30:00  90.0 %", "recomputed    16:40  10.0 %", "Save more often."} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
	out.Reset()
	sum := &apiv1.JobGoodput{EttrPpm: 500_000, DeviceSeconds: &apiv1.TimeSplit{UsefulMs: 7200, QueuedMs: 7200}}
	if err := a.printGoodput(&apiv1.GetGoodputResponse{Jobs: []*apiv1.JobGoodput{one, {JobId: 18}}, Sum: sum}, nil); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.Contains(got, " 18 ") || !strings.Contains(got, "50.0 %") || !strings.Contains(got, "2.0") || strings.Contains(got, "Save more") {
		t.Errorf("of two jobs:\n%s", got)
	}
	if err := a.printGoodput(&apiv1.GetGoodputResponse{}, []uint32{19}); err == nil {
		t.Error("a job that is not there is no error")
	}
}

func TestAJobThatIsHeldSaysHowOftenItBeganAgainAndDoesNotRun(t *testing.T) {
	job := &apiv1.Job{Id: 17, Spec: &apiv1.JobSpec{}, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, Attempt: 3, Restarts: 3,
		StartTime: second(100)}}
	var out bytes.Buffer
	jobFields(job, time.Unix(5000, 0)).write(&out)
	if text := out.String(); strings.Contains(text, "Run time") || !strings.Contains(text, "3 (restarted 2 times, restart pending)") {
		t.Errorf("%s", text)
	}
	job.Status.State, job.Status.Attempt = apiv1.JobState_JOB_STATE_RUNNING, 4
	out.Reset()
	jobFields(job, time.Unix(5000, 0)).write(&out)
	if text := out.String(); !strings.Contains(text, "Run time") || !strings.Contains(text, "4 (restarted 3 times)") {
		t.Errorf("%s", text)
	}
}
