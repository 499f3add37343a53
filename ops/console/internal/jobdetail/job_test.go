package jobdetail

import (
	"cmp"
	"context"
	"fmt"
	"html"
	"math"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/pagetest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
)

// fakeAPI answers the page's calls about one job.
type fakeAPI struct {
	apiv1connect.JobServiceHandler
	apiv1connect.CheckpointServiceHandler
	apiv1connect.PlanServiceHandler

	job          *apiv1.GetJobResponse
	totalSteps   uint32
	failedSteps  []*apiv1.Step
	others       []*apiv1.Job
	ledger       []*apiv1.Checkpoint
	log          string
	logRequest   *apiv1.ReadLogRequest
	isExplaining bool
	isForeign    bool
	outputReads  int
	cancelled    *apiv1.JobFilter
	updated      *apiv1.UpdateJobRequest
}

var followedURL = regexp.MustCompile(`data-follow="([^"]*)"`)

var errNotOwner = connect.NewError(connect.CodePermissionDenied, "not the owner")

func (c *fakeAPI) GetJobDetail(_ context.Context, request *queryv1.GetJobDetailRequest) (*queryv1.GetJobDetailResponse, error) {
	return &queryv1.GetJobDetailResponse{
		Record: c.job, StepsAttempt: cmp.Or(request.StepsAttempt, c.job.Job.Status.Attempt), TotalSteps: c.totalSteps, FirstFailedSteps: c.failedSteps,
	}, nil
}

func (c *fakeAPI) ListJobs(context.Context, *apiv1.ListJobsRequest) (*apiv1.ListJobsResponse, error) {
	return &apiv1.ListJobsResponse{Jobs: c.others}, nil
}

func (c *fakeAPI) CancelJobs(_ context.Context, request *apiv1.CancelJobsRequest) (*apiv1.CancelJobsResponse, error) {
	c.cancelled = request.Filter
	return &apiv1.CancelJobsResponse{}, nil
}

func (c *fakeAPI) UpdateJob(_ context.Context, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	c.updated = request
	return &apiv1.UpdateJobResponse{}, nil
}

func (c *fakeAPI) ListCheckpoints(context.Context, *apiv1.ListCheckpointsRequest) (*apiv1.ListCheckpointsResponse, error) {
	if c.isForeign {
		return nil, errNotOwner
	}
	return &apiv1.ListCheckpointsResponse{Checkpoints: c.ledger, Resume: c.ledger[len(c.ledger)-1]}, nil
}

func (c *fakeAPI) GetGoodput(context.Context, *apiv1.GetGoodputRequest) (*apiv1.GetGoodputResponse, error) {
	return &apiv1.GetGoodputResponse{Jobs: []*apiv1.JobGoodput{checkpoint.Goodput(c.job.Job, c.job.Attempts, c.ledger, time.Now(), 0)}}, nil
}

func (c *fakeAPI) GetJobExplanation(context.Context, *queryv1.GetJobExplanationRequest) (*queryv1.GetJobExplanationResponse, error) {
	if c.isExplaining {
		return &queryv1.GetJobExplanationResponse{}, nil
	}
	return &queryv1.GetJobExplanationResponse{AgeMs: 180_000, Explanation: &apiv1.ExplainJobResponse{
		Sentence: "waits for 2 nodes", Ahead: 3,
		Expected: &apiv1.ExpectedStart{StartTime: timestamppb.New(time.Now().Add(150 * time.Minute)), NodeList: "n[1-2]", Partition: "main"},
		Remedies: []*apiv1.Remedy{{Sentence: "a time limit of 2:00:00 or less", Options: "--time=2:00:00", StartTime: timestamppb.Now()}},
		Groups:   []*apiv1.MissingNodes{{NodeList: "n[1-4]", Count: 4, Sentence: "0 of 8 GPUs free, needs 8", JobIds: []uint32{7}}},
	}}, nil
}

func (c *fakeAPI) ReadLog(_ context.Context, request *apiv1.ReadLogRequest) (*apiv1.ReadLogResponse, error) {
	c.logRequest = request
	return &apiv1.ReadLogResponse{Data: []byte(c.log[request.Offset:]), Offset: request.Offset, Size: uint64(len(c.log))}, nil
}

func (c *fakeAPI) GetJobGpuUse(context.Context, *queryv1.GetJobGpuUseRequest) (*queryv1.GetJobGpuUseResponse, error) {
	answer := &queryv1.GetJobGpuUseResponse{TotalNodes: 8}
	for i := range uint32(8) {
		node := &queryv1.NodeGpuUse{Node: fmt.Sprint("n", i+1)}
		for number := range uint32(8) {
			node.Gpus = append(node.Gpus, &queryv1.GpuUse{
				Number: number, Type: "h100", UtilizationPercent: proto.Uint32(97 - 3*number - i), MemoryUsedMb: proto.Uint64(70 << 10), MemoryTotalMb: proto.Uint64(80 << 10),
			})
		}
		answer.Nodes = append(answer.Nodes, node)
	}
	return answer, nil
}

func (c *fakeAPI) console(t *testing.T) *pagetest.Console {
	return pagetest.New(t, Area(), func(s *connect.Server) {
		apiv1connect.RegisterJobServiceHandler(s, c)
		apiv1connect.RegisterCheckpointServiceHandler(s, c)
		apiv1connect.RegisterGoodputServiceHandler(s, c)
		queryv1connect.RegisterExplanationServiceHandler(s, c)
		apiv1connect.RegisterPlanServiceHandler(s, c)
		queryv1connect.RegisterNodeMapServiceHandler(s, c)
		apiv1connect.RegisterLogServiceHandler(s, c)
		queryv1connect.RegisterJobDetailServiceHandler(s, c)
		queryv1connect.RegisterGpuUseServiceHandler(s, c)
	})
}

// longRun has run for three weeks in 40 attempts, with a checkpoint every half hour. Each failure lost 20 minutes and 66 steps.
func longRun() *fakeAPI {
	c := &fakeAPI{job: &apiv1.GetJobResponse{}}
	at := time.Now().Add(-606 * time.Hour)
	submitted := timestamppb.New(at)
	advance := func(d time.Duration) *timestamppb.Timestamp {
		at = at.Add(d)
		return timestamppb.New(at)
	}
	var resume *apiv1.ResumePoint
	for number := uint32(1); number <= 40; number++ {
		attempt := &apiv1.Attempt{
			JobId: 12, Number: number, State: apiv1.AttemptState_ATTEMPT_STATE_RUNNING, Resume: resume, PlaceTime: advance(time.Minute), StartTime: advance(time.Minute),
			Placement: &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{1}, GpuMask: []uint64{255}}}},
			Progress:  &apiv1.Progress{FirstTime: advance(5 * time.Minute)},
		}
		for range 1 + number*number*7%51 {
			step, saved := uint64(100*(len(c.ledger)+1)), advance(30*time.Minute)
			c.ledger = append(c.ledger, &apiv1.Checkpoint{
				Step: step, Path: fmt.Sprint("/ckpt/", step), Fence: &apiv1.Fence{Attempt: number}, CommitTime: saved, ModifyTime: saved,
				Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE,
			})
		}
		resume = checkpoint.Point(c.ledger[len(c.ledger)-1])
		if number < 40 {
			attempt.Progress.Step, attempt.FaultTime, attempt.EndTime = resume.Step+66, advance(20*time.Minute), advance(12*time.Second)
			attempt.Failure, attempt.Action = apiv1.FailureClass_FAILURE_CLASS_HARDWARE, apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
			attempt.FaultNode, attempt.EndSentence = "n7", "node n7 stopped answering"
		}
		c.job.Attempts = append(c.job.Attempts, attempt)
	}
	c.failedSteps = []*apiv1.Step{{Attempt: 39, FirstFailure: &apiv1.FailedTask{Rank: 9, Code: 1, LastLines: "NCCL error\n"}}}
	c.job.Job = &apiv1.Job{Id: 12, Owner: &apiv1.JobOwner{Uid: 1000, User: "alice"}, Spec: &apiv1.JobSpec{Name: "pretrain", Requeue: true},
		Status: &apiv1.JobStatus{
			State: apiv1.JobState_JOB_STATE_RUNNING, Attempt: 40, Restarts: 39, SubmitTime: submitted, NumGpus: 64, NumNodes: 8, TimeLimitS: math.MaxUint32,
		}}
	return c
}

func mustContain(t *testing.T, body string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(body, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
}

func TestALongRunShowsEveryFailureWithBoundedMarks(t *testing.T) {
	c := longRun()
	console := c.console(t)
	body := console.Get("/jobs/12").Body
	mustContain(t, body, "35 earlier attempts", "Detected after 12s", "rank 9 of step 0", "NCCL error", "GPU 7: 76% busy", "560 of 640 GiB", `id="cancel"`)
	if losses := strings.Count(body, "20m, at least 66 steps"); losses != 39 {
		t.Errorf("%d attempts show their loss, want 39", losses)
	}
	if marks := strings.Count(body, `class="job-checkpoint"`); len(c.ledger) < 800 || marks < 100 || marks > checkpointBins+1 {
		t.Errorf("%d marks stand for %d checkpoints", marks, len(c.ledger))
	}
	if bars := strings.Count(console.Get("/jobs/12?zoom=20").Body, `class="job-attempt"`); bars < 1 || bars > 5 {
		t.Errorf("the zoom on one attempt has %d bars", bars)
	}
	console.Screenshot("job-long", "/jobs/12")
}

func TestLostWorkIsCertainOnlyWithACheckpointToResumeFrom(t *testing.T) {
	const caveat = "unless the program resumes by itself"
	c := longRun()
	if strings.Contains(c.console(t).Get("/jobs/12").Body, caveat) {
		t.Error("the page doubts a loss although each restart had a checkpoint")
	}
	c.job.Attempts[1].Resume = nil
	if caveats := strings.Count(c.console(t).Get("/jobs/12").Body, caveat); caveats != 1 {
		t.Errorf("%d losses allow for a program that resumes by itself, want 1", caveats)
	}
}

func TestAnotherUserSeesNoOutputAndNoButtons(t *testing.T) {
	c := longRun()
	c.isForeign = true
	console := c.console(t)
	console.Viewer = page.Viewer{Name: "bob", UID: 1001, Role: apiv1.Role_ROLE_USER}
	body := console.Get("/jobs/12").Body
	mustContain(t, body, html.EscapeString("You may not see this job's output"), "20m, at least 66 steps")
	for _, hidden := range []string{"NCCL error", "data-follow", `id="cancel"`, `id="requeue"`} {
		if strings.Contains(body, hidden) {
			t.Errorf("the page has %q", hidden)
		}
	}
}

func TestAPendingJobShowsItsRecordedReasonUntilTheSchedulerAnswers(t *testing.T) {
	c := longRun()
	c.isExplaining, c.job.Attempts, c.job.Steps = true, nil, nil
	c.job.Job.Status.State, c.job.Job.Status.Sentence = apiv1.JobState_JOB_STATE_PENDING, "waits behind job 7"
	mustContain(t, c.console(t).Get("/jobs/12").Body, "Waits behind job 7.", `id="explaining"`)
}

func TestAHeldJobHasNoPlaceInTheQueue(t *testing.T) {
	c := longRun()
	c.job.Attempts = nil
	c.job.Job.Status = &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING, Held: 1, Reason: apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER}
	body := c.console(t).Get("/jobs/12").Body
	mustContain(t, body, "Held by user.", "until it is released")
	if strings.Contains(body, "Ahead in the queue") {
		t.Error("a held job has jobs ahead of it")
	}
}

func TestAPendingJobIsExplainedWithItsDependencies(t *testing.T) {
	c := longRun()
	c.job.Attempts, c.failedSteps = nil, nil
	c.job.Job.Status.State, c.job.Job.Status.Dependency = apiv1.JobState_JOB_STATE_PENDING, "afterok:7(failed)"
	c.job.Job.Spec.Dependencies = []*apiv1.Dependency{
		{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: 7}, {Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: 8},
	}
	c.others = []*apiv1.Job{
		{Id: 7, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_TIMEOUT}},
		{Id: 8, Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_COMPLETED, ArrayJobId: 8, ArrayIndexes: "0-4"}},
	}
	mustContain(t, c.console(t).Get("/jobs/12").Body,
		"Waits for 2 nodes.", "3m ago", "in 2h", "--time=2:00:00", "Can never be satisfied", ">Satisfied<", "Timeout", "5 completed", `href="/jobs?array=8"`, `id="hold"`)
}

func TestCancellingAnElementWithTheArraysIDLeavesTheOthers(t *testing.T) {
	c := longRun()
	c.job.Job.Status.ArrayJobId, c.job.Job.Status.ArrayIndexes = 12, "3"
	c.others = []*apiv1.Job{c.job.Job}
	want := &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{{JobId: 12, Indexes: "3"}}}
	for _, path := range []string{"/jobs/12", "/jobs/12_3"} {
		c.cancelled = nil
		mustContain(t, c.console(t).Get(path+"/cancel").Body, "Cancel job 12_3?", "covers only 12_3", `href="/jobs?array=12"`, "The last checkpoint is of step")
		if result := c.console(t).Post(path+"/cancel", nil); result.Location != path || !proto.Equal(c.cancelled, want) {
			t.Errorf("%s cancelled %v and led to %q", path, c.cancelled, result.Location)
		}
	}
}

func TestTheRestartFormRollsBackToTheChosenStep(t *testing.T) {
	c := longRun()
	c.job.Job.Spec.Requeue, c.job.Job.Spec.Kind = true, apiv1.JobKind_JOB_KIND_BATCH
	mustContain(t, c.console(t).Get("/jobs/12/restart").Body, "Resume from", "its newest checkpoint", `name="record" value="12"`,
		"would not start again: its budget is used up")
	c.console(t).Post("/jobs/12/restart", url.Values{"record": {"12"}, "from_step": {"0"}, "reason": {" loss spike "}})
	if want := (&apiv1.RestartRequest{FromStep: new(uint64(0)), Reason: "loss spike"}); !proto.Equal(c.updated.GetRestart(), want) {
		t.Errorf("the form sent %v", c.updated)
	}
}

func TestOutputOfAnUnlistedStepIsChosenByAttemptRankAndStream(t *testing.T) {
	c := longRun()
	c.job.Steps, c.totalSteps = []*apiv1.Step{{Attempt: 39, Id: 3999}}, 4000
	console := c.console(t)
	body := console.Get("/jobs/12?attempt=39&step=5&rank=9&stream=stderr").Body
	mustContain(t, body, "Steps of attempt 39", "The last 1 of 4,000", `<option value="5" selected>`)
	console.Get(html.UnescapeString(followedURL.FindStringSubmatch(body)[1]))
	if got := c.logRequest; got.GetJobId() != 12 || got.Attempt != 39 || got.GetStepId() != 5 || got.Rank != 9 || !got.Stderr {
		t.Errorf("the page reads %v", got)
	}
}

func TestUsersTextNeverBecomesMarkup(t *testing.T) {
	const markup = "<img src=x>"
	c := longRun()
	c.job.Job.Spec.Name, c.job.Job.Spec.Comment, c.job.Job.Spec.CommandLine = markup, markup, markup
	c.job.Steps = []*apiv1.Step{{Attempt: 40, Spec: &apiv1.StepSpec{Name: markup}, ProgressMessage: markup}}
	c.failedSteps[0].FirstFailure.LastLines = markup
	c.log = markup + "\n" + markup
	for _, path := range []string{"/jobs/12", "/jobs/12/cancel", "/jobs/12/log"} {
		if body := c.console(t).Get(path).Body; strings.Contains(body, markup) || !strings.Contains(body, html.EscapeString(markup)) {
			t.Errorf("%s does not show %s as text", path, markup)
		}
	}
}

func TestFollowedOutputIsTheSameHoweverItArrives(t *testing.T) {
	const output = "\x1b[1;31mé <b>\x1b[0m\r\n 10%\r 50%\r100%\r\x1b[K\n\x1b]0;title\x07done\x00\n"
	finished := regexp.MustCompile(`(?s)<span>(.*?)</span>`)
	for pieceBytes := 1; pieceBytes <= len(output); pieceBytes++ {
		c := &fakeAPI{}
		console, address, shown := c.console(t), "/jobs/12/log", ""
		for len(c.log) < len(output) {
			c.log = output[:min(len(c.log)+pieceBytes, len(output))]
			body := console.Get(address).Body
			if lines := finished.FindStringSubmatch(body); lines != nil {
				shown += lines[1]
			}
			address = html.UnescapeString(followedURL.FindStringSubmatch(body)[1])
		}
		if want := "é &lt;b&gt;\n100%\ndone\n"; shown != want {
			t.Fatalf("in pieces of %d bytes the output is %q, want %q", pieceBytes, shown, want)
		}
		if idle := console.Get(address).Body; strings.Contains(idle, "<span") {
			t.Fatalf("without new output the browser appends %s", idle)
		}
	}
}

func TestChangesOfNodesAndSizeAndStragglersAreShownAsText(t *testing.T) {
	c := longRun()
	resized, last := c.job.Attempts[38], c.job.Attempts[39]
	resized.Failure, resized.Notice = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, &apiv1.Notice{Cause: apiv1.NoticeCause_NOTICE_CAUSE_RESIZE}
	last.Observations = &apiv1.Observations{Stragglers: []*apiv1.Straggler{{Node: "n3", Rank: 17, ExcessPercent: 12}}, GpusIdleSince: last.StartTime}
	last.Membership = &apiv1.NodeMembership{Changes: []*apiv1.NodeChange{{
		Cause: apiv1.NodeChange_CAUSE_REPORTED, Message: "node n5 was reported: <b>slow", Slot: new(uint32(4)), Replacement: "n9",
		Time: last.StartTime, RestartTime: last.Progress.FirstTime,
	}}}
	mustContain(t, c.console(t).Get("/jobs/12").Body, ">Resize<", "n3 (rank 17) by 12 %", "GPUs have been idle since",
		"&lt;b&gt;slow; replaced by n9, and its group restarted after 5m0s")
}

// addSamples gives each attempt 32 samples, from its checkpoint on.
func (c *fakeAPI) addSamples(withLoss bool) {
	for _, attempt := range c.job.Attempts {
		start, end := attempt.StartTime.AsTime(), time.Now().Add(-time.Minute)
		if attempt.EndTime != nil {
			end = attempt.EndTime.AsTime()
		}
		attempt.Samples = nil
		for i := range time.Duration(32) {
			ran := end.Sub(start) * (i + 1) / 32
			sample := &apiv1.ProgressSample{Time: timestamppb.New(start.Add(ran)), Step: attempt.Resume.GetStep() + uint64(ran/(18*time.Second))}
			if withLoss {
				sample.LossMicros = proto.Int64(int64(1.8e6 + 9e6/(1+float64(sample.Step)/2000)))
			}
			attempt.Samples = append(attempt.Samples, sample)
		}
	}
}

func TestProtectionIsShownWithItsRemedyAndTheStepRate(t *testing.T) {
	c := longRun()
	c.addSamples(true)
	c.job.Protection = &apiv1.Protection{StepUs: 400_000, Checks: []*apiv1.ProtectionCheck{
		{Question: apiv1.ProtectionCheck_QUESTION_CRASH, Answer: apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN},
		{Question: apiv1.ProtectionCheck_QUESTION_NOTICE, Answer: apiv1.ProtectionCheck_ANSWER_NO, Remedy: "handle SIGTERM"},
	}}
	console := c.console(t)
	mustContain(t, console.Get("/jobs/12").Body, "2.50 steps/s", "not yet seen", "Notice saves", "handle SIGTERM")
	console.Screenshot("job-protection", "/jobs/12")
}

func TestProgressIsPlottedOnlyFromSamplesAndStaysBounded(t *testing.T) {
	c := longRun()
	console := c.console(t)
	if strings.Contains(console.Get("/jobs/12").Body, `id="progress"`) {
		t.Error("a job without samples has a plot")
	}
	c.addSamples(false)
	if body := console.Get("/jobs/12").Body; !strings.Contains(body, "Step over time") || strings.Contains(body, "Loss over time") {
		t.Error("without a loss, only the steps must be plotted")
	}
	c.addSamples(true)
	mustContain(t, console.Get("/jobs/12?zoom=20").Body, "Step over time", "Loss over time", "Attempt 20 started at")
	console.Screenshot("job-progress", "/jobs/12")

	first := c.job.Attempts[0]
	c.job.Attempts = nil
	for number := range uint32(900) {
		attempt, start := proto.CloneOf(first), first.StartTime.AsTime().Add(time.Duration(number)*30*time.Minute)
		attempt.Number, attempt.StartTime, attempt.EndTime = number+1, timestamppb.New(start), timestamppb.New(start.Add(25*time.Minute))
		c.job.Attempts = append(c.job.Attempts, attempt)
	}
	c.addSamples(true)
	_, section, _ := strings.Cut(console.Get("/jobs/12").Body, `id="progress"`)
	if section, _, _ = strings.Cut(section, "</section>"); len(section) < 1000 || len(section) > 60_000 {
		t.Errorf("the plots of 900 attempts have %d bytes", len(section))
	}
}

func TestAHangShowsRanksBehindAndOddStacksFirstAsText(t *testing.T) {
	c := longRun()
	at := c.job.Attempts[38].FaultTime
	report := &apiv1.HangReport{
		Message: "no progress for 10m", LastTime: at, HighestStep: 1201, Behind: []*apiv1.RankProgress{{Rank: 50, Node: "n7", Step: 1200, Time: at}},
		Lags: []*apiv1.CollectiveLag{{Node: "n7", Rank: 51, Collectives: 2}, {Node: "n8", Rank: 60}},
		Groups: []*apiv1.StackGroup{
			{NodeList: "n[1-6,8]", Stacks: []*apiv1.Stack{{Frames: "all_reduce (c10d.py:2050)\nmain (train.py:88)", Processes: 56, Ranks: []uint32{0, 1}}}},
			{NodeList: "n7", IsOdd: true, Stacks: []*apiv1.Stack{{Frames: "read (data.py:7)\n<module> (train.py:1)", Processes: 1}}},
		},
	}
	c.job.Attempts[38].Hang, c.job.Attempts[2].Hang = report, report
	console := c.console(t)
	body := console.Get("/jobs/12").Body
	mustContain(t, body, "Rank 50 on", "at step 1,200 since", "&lt;module&gt;", "ranks: 0 1", "#hang-3")
	mustContain(t, body, "Rank 51 on", "collectives, by 2", "does not answer NCCL")
	if strings.Count(body, "all_reduce") != 1 || strings.Index(body, "data.py") > strings.Index(body, "all_reduce") {
		t.Error("the odd stack is not first, or an old attempt has stacks")
	}
	mustContain(t, console.Get("/jobs/12?attempt=3").Body, `id="hang-3"`)
	console.Screenshot("job-hang", "/jobs/12#hang-39")
	for _, group := range report.Groups {
		group.Stacks = nil
	}
	mustContain(t, console.Get("/jobs/12").Body, "n[1-6,8]", "Differs")
}
