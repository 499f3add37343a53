package jobs

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAJobRowSaysWhyItWaitsOrHowItEnded(t *testing.T) {
	now := time.Unix(1000, 0)
	at := func(s int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(s, 0)) }
	job := func(st *apiv1.JobStatus) *apiv1.Job {
		return &apiv1.Job{Id: 7, Spec: &apiv1.JobSpec{Name: "x", Resources: &apiv1.ResourceRequest{NodesMin: 2}}, Owner: &apiv1.JobOwner{User: "u"}, Status: st}
	}
	for want, st := range map[string]*apiv1.JobStatus{
		"7|x|u||PENDING||2|||(Resources: waits for 2 nodes)": {State: apiv1.JobState_JOB_STATE_PENDING, Reason: apiv1.WaitReason_WAIT_REASON_RESOURCES, Sentence: "waits for 2 nodes"},
		"7|x|u||RUNNING|1:40|2|16||n[1-2]":                   {State: apiv1.JobState_JOB_STATE_RUNNING, StartTime: at(900), NodeList: "n[1-2]", NumNodes: 2, NumGpus: 16},
		"7|x|u||FAILED+COMPLETING|0:50|2||3:0|n[1-2] (NonZeroExitCode)": {State: apiv1.JobState_JOB_STATE_FAILED, Reason: apiv1.WaitReason_WAIT_REASON_NON_ZERO_EXIT_CODE, Completing: true,
			StartTime: at(900), EndTime: at(950), ExitCode: 3, NodeList: "n[1-2]"},
		"7|x|u||COMPLETED|0:50|2||0:0|n1": {State: apiv1.JobState_JOB_STATE_COMPLETED, StartTime: at(900), EndTime: at(950), NodeList: "n1"},
	} {
		if got := strings.Join(jobRow(job(st), now), "|"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestAJobThatIsHeldSaysHowOftenItBeganAgainAndDoesNotRun(t *testing.T) {
	job := &apiv1.Job{Id: 17, Spec: &apiv1.JobSpec{}, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, Attempt: 3, Restarts: 3,
		StartTime: timestamppb.New(time.Unix(100, 0))}}
	var out bytes.Buffer
	jobFields(job, time.Unix(5000, 0)).Write(&out)
	if text := out.String(); strings.Contains(text, "Run time") || !strings.Contains(text, "3 (restarted 2 times, restart pending)") {
		t.Errorf("%s", text)
	}
	job.Status.State, job.Status.Attempt = apiv1.JobState_JOB_STATE_RUNNING, 4
	out.Reset()
	jobFields(job, time.Unix(5000, 0)).Write(&out)
	if text := out.String(); !strings.Contains(text, "Run time") || !strings.Contains(text, "4 (restarted 3 times)") {
		t.Errorf("%s", text)
	}
}

func TestWhySaysWhatItWasTold(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }
	var out bytes.Buffer
	writeWhy(&out, 3, &apiv1.ExplainJobResponse{
		Sentence: "waits behind job 2\x1b[2J", Ahead: 2, Expected: &apiv1.ExpectedStart{StartTime: in(time.Hour), NodeList: "n[1-2]", Partition: "main"},
		Groups: []*apiv1.MissingNodes{
			{NodeList: "n3", Count: 1},
			{NodeList: "n[1-2]", Count: 2, Sentence: "0 of 8 GPUs free, needs 8", JobIds: []uint32{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, FreeTime: in(time.Hour)},
		},
		Remedies: []*apiv1.Remedy{{Sentence: "a time limit of 00:59:00 or less", Options: "--time=00:59:00", StartTime: in(0)}},
	}, now)
	for _, want := range []string{
		`waits behind job 2\x1b[2J.`, "2 jobs are ahead of it in the queue.", "(in 1:00:00) on n[1-2] in partition main", "n3: free now\n",
		"needs 8; jobs 1, 2, 3, 4, 5, 6, 7, 8 and 2 more; free at ", "a time limit of 00:59:00 or less (--time=00:59:00): now\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
}
