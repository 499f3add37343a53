package jobdetail

import (
	"context"
	"fmt"
	"html"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const firstErrorText = "OSError: <b>/data/shard-7 is unreachable"

func (c *fakeAPI) GetOutputs(_ context.Context, request *apiv1.GetOutputsRequest) (*apiv1.GetOutputsResponse, error) {
	c.outputReads++
	return &apiv1.GetOutputsResponse{Json: fmt.Appendf(nil, `{"accuracy":0.%d,"note":"<b>"}`, request.JobId)}, nil
}

func (c *fakeAPI) GetNodeMap(context.Context, *queryv1.GetNodeMapRequest) (*queryv1.GetNodeMapResponse, error) {
	return &queryv1.GetNodeMapResponse{Nodes: []*queryv1.NodeSummary{{Name: "n3"}, {Name: "n4", JobIds: []uint32{c.job.Job.Id}}}}, nil
}

func (c *fakeAPI) ExplainJob(context.Context, *apiv1.ExplainJobRequest) (*apiv1.ExplainJobResponse, error) {
	return &apiv1.ExplainJobResponse{Restart: &apiv1.RestartCheck{CauseMessage: "its budget is used up", RemedyMessage: "raise it"}}, nil
}

func TestACompletingJobNamesTheNodeThatItWaitsFor(t *testing.T) {
	c := longRun()
	c.job.Job.Status.Completing = true
	mustContain(t, partOf(c.console(t).Get("/jobs/12").Body, "banner"), "waits for n4 to confirm", "muster nodes fenced n4 ")
}

// crashLoop is a long run whose last 31 attempts have failed at their start, and which has paused for 7 minutes.
func crashLoop() *fakeAPI {
	c := longRun()
	c.job.Job.Spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
	model := c.job.Attempts[39]
	c.job.Attempts, c.ledger = c.job.Attempts[:39], c.ledger[:model.Resume.Step/100]
	for i := range 31 {
		attempt, end := proto.CloneOf(model), time.Now().Add(-time.Duration(37-i)*time.Minute)
		attempt.Number, attempt.Progress = uint32(40+i), nil
		attempt.PlaceTime, attempt.StartTime = timestamppb.New(end.Add(-11*time.Second)), timestamppb.New(end.Add(-10*time.Second))
		attempt.EndTime, attempt.EndSentence = timestamppb.New(end), fmt.Sprintf("rank %d exited with code 1", i)
		attempt.Failure, attempt.Action = apiv1.FailureClass_FAILURE_CLASS_USER_CODE, apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
		attempt.FirstError = &apiv1.ProgramError{Text: firstErrorText, Location: "data.py:41", Fingerprint: 7}
		attempt.Findings = []*apiv1.Finding{{Kind: policy.Crash, Response: policy.Act, Time: attempt.EndTime, Message: attempt.EndSentence}}
		c.job.Attempts = append(c.job.Attempts, attempt)
	}
	status := c.job.Job.Status
	status.State, status.Attempt, status.NotBefore = apiv1.JobState_JOB_STATE_PENDING, 70, timestamppb.New(time.Now().Add(time.Hour))
	status.Intervention = &apiv1.Intervention{Kind: apiv1.Intervention_KIND_FAILING_STARTS, Message: "it fails at every start"}
	return c
}

// partOf returns the markup from an id up to the end of its section, or of the banner.
func partOf(body, id string) string {
	_, part, _ := strings.Cut(body, `id="`+id+`"`)
	part, _, _ = strings.Cut(part, "</section>")
	part, _, _ = strings.Cut(part, `class="tiles"`)
	return part
}

func TestTheBannerHasTheFirstErrorAndTheButtonThatHelps(t *testing.T) {
	need := func(kind apiv1.Intervention_Kind) func(*apiv1.JobStatus) {
		return func(s *apiv1.JobStatus) { s.NotBefore, s.Intervention.Kind = nil, kind }
	}
	for button, change := range map[string]func(*apiv1.JobStatus){
		"Retry now…":     func(*apiv1.JobStatus) {},
		"Release…":       func(s *apiv1.JobStatus) { s.Held, s.Intervention.Kind = 1, apiv1.Intervention_KIND_HELD },
		"Requeue…":       func(s *apiv1.JobStatus) { s.State = apiv1.JobState_JOB_STATE_FAILED },
		"Restart…":       need(apiv1.Intervention_KIND_NO_PROGRESS),
		"Show the nodes": need(apiv1.Intervention_KIND_TOO_FEW_NODES),
		"Why it waits":   func(s *apiv1.JobStatus) { s.NotBefore, s.Intervention = s.SubmitTime, nil },

		"Release the stopped groups…": need(apiv1.Intervention_KIND_STOPPED_GROUPS),
	} {
		c := crashLoop()
		change(c.job.Job.Status)
		console := c.console(t)
		mustContain(t, partOf(console.Get("/jobs/12").Body, "banner"), html.EscapeString(firstErrorText), "data.py:41", ">"+button+"<")
		console.Viewer = page.Viewer{Name: "bob", UID: 1001, Role: apiv1.Role_ROLE_USER}
		if banner := partOf(console.Get("/jobs/12").Body, "banner"); strings.Contains(banner, `id="banner-`) {
			t.Errorf("another user is offered %s: %s", button, banner)
		}
	}
}

func TestARunningJobIsNotBlamedForAnEarlierError(t *testing.T) {
	c := longRun()
	c.job.Attempts[38].FirstError = &apiv1.ProgramError{Text: "an old error"}
	if body := c.console(t).Get("/jobs/12").Body; strings.Contains(body, `id="banner"`) || strings.Contains(body, `id="release"`) {
		t.Error("a sound job has a banner, or can be released")
	}
	c.job.Job.Status.Intervention = &apiv1.Intervention{Kind: apiv1.Intervention_KIND_NO_PROGRESS}
	if banner := partOf(c.console(t).Get("/jobs/12").Body, "banner"); banner == "" || strings.Contains(banner, "an old error") {
		t.Errorf("the banner of a silent job is %q", banner)
	}
}

func TestTheBannerHasTheNoticeOfATimeLimitOnceItIsDue(t *testing.T) {
	for left, isDue := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
		c := longRun()
		last := c.job.Attempts[39]
		last.StartTime, last.TimeLimitS, last.LimitNoticeS = timestamppb.New(time.Now().Add(left-2*time.Hour)), 7200, 300
		if banner := partOf(c.console(t).Get("/jobs/12").Body, "banner"); strings.Contains(banner, "it reaches its time limit") != isDue {
			t.Errorf("%v before the limit, the banner is %q", left, banner)
		}
	}
}

func TestAWaitForTheRestartIsNeitherLostTimeNorARestart(t *testing.T) {
	c := crashLoop()
	only := c.job.Attempts[69]
	c.job.Attempts, c.job.Job.Status.SubmitTime = []*apiv1.Attempt{only}, timestamppb.New(only.PlaceTime.AsTime().Add(-time.Hour))
	mustContain(t, c.console(t).Get("/jobs/12").Body, `Time lost</span><span class="tile-value">10s<`, `Time waited</span><span class="tile-value">7m`,
		"To be restarted in place")
}

func TestOnlyEqualAttemptsShareARow(t *testing.T) {
	c := crashLoop()
	expectRows := func(path string, want int) {
		t.Helper()
		if rows := strings.Count(c.console(t).Get(path).Body, `id="attempt-`); rows != want {
			t.Errorf("%s has %d rows, want %d", path, rows, want)
		}
	}
	expectRows("/jobs/12", 39+1)
	mustContain(t, partOf(c.console(t).Get("/jobs/12").Body, "attempts"), "31 times", "<td>5m 10s</td>", "35 earlier attempts")
	expectRows("/jobs/12?attempt=50", 39+3)
	c.job.Attempts[50].FirstError.Fingerprint++
	expectRows("/jobs/12", 39+3)
	c.job.Attempts[60].FaultNode = "n3"
	expectRows("/jobs/12", 39+5)
}

func TestWhatMusterDidOrWouldHaveDoneIsListedOnceForEachKind(t *testing.T) {
	c := crashLoop()
	diverged := c.job.Attempts[38]
	diverged.Findings = []*apiv1.Finding{{Kind: policy.NaNLoss, Response: policy.Warn, Time: diverged.EndTime, Message: "its loss is not a number"}}
	moved := c.ledger[len(c.ledger)-2]
	moved.Skipped, moved.SkipMessage, moved.AsidePath = true, "it may hold a divergence", "/ckpt/.aside/<b>"
	console := c.console(t)
	deeds := partOf(console.Get("/jobs/12").Body, "deeds")
	mustContain(t, deeds, "<td>70</td><td>31 attempts", "39 attempts", "Rank 30 exited", "Would have", "reject that training", "/ckpt/.aside/&lt;b&gt;")
	if rows := strings.Count(deeds, "<tr><td"); rows != 4 || strings.Count(deeds, ">Did<") != 2 {
		t.Errorf("the list has %d rows: %s", rows, deeds)
	}
	console.Screenshot("job-crash-loop", "/jobs/12")
	c.isForeign = true
	if deeds := partOf(console.Get("/jobs/12").Body, "deeds"); deeds == "" || strings.Contains(deeds, "/ckpt") {
		t.Errorf("another user sees %q", deeds)
	}
}

func TestThePlotsShowASpikeASlowdownAndTheEvaluations(t *testing.T) {
	c := longRun()
	c.addSamples(true)
	for _, attempt := range c.job.Attempts {
		for _, s := range attempt.Samples {
			s.LossRange = &apiv1.LossRange{LowestMicros: *s.LossMicros - 40_000, HighestMicros: *s.LossMicros + 40_000, HighestStep: s.Step}
		}
	}
	spike := c.job.Attempts[25].Samples[9].LossRange
	spike.HighestMicros, spike.HighestStep = 6_250_000, 61_234
	for _, s := range c.job.Attempts[29].Samples {
		s.Step = (s.Step + c.job.Attempts[29].Resume.Step) / 2
	}
	c.job.Job.Spec.Evaluation = &apiv1.EvaluationOptions{}
	for i := 0; i < len(c.ledger); i += 20 {
		c.ledger[i].Evaluation = &apiv1.CheckpointEvaluation{State: apiv1.CheckpointEvaluation_STATE_ENDED, JobId: uint32(100 + i), Message: "COMPLETED"}
	}
	c.ledger[400].Evaluation.Message = "OUT_OF_MEMORY"
	console := c.console(t)
	body := console.Get("/jobs/12").Body
	mustContain(t, partOf(body, "progress"), "was to 6.25, at step 61,234", `<span class="muted">6.25</span><strong>Loss`,
		"are above the scale", "Steps/s over time", "lowest 0.027", "Evaluation of step 40,100: out of memory")
	mustContain(t, partOf(body, "evaluations"), "accuracy = 0.", "&lt;b&gt;")
	if c.outputReads != maxEvaluationRows {
		t.Errorf("the page has read the outputs of %d jobs", c.outputReads)
	}
	console.Screenshot("job-spike", "/jobs/12")
}

func TestASpikeSoonAfterTheFirstFallIsWithinTheScale(t *testing.T) {
	var points []point
	for bin, highest := range []float64{11, 5, 3, 2.9, 8, 2.9} {
		points = append(points, point{reading: reading{value: min(highest, 3), lowest: 2.8, highest: highest}, bin: bin})
	}
	points[0].value, points[1].value = 11, 5
	for bin := 100; bin < curveBins; bin += 50 {
		points = append(points, point{reading: reading{value: 2.5, lowest: 2.4, highest: 3}, bin: bin})
	}
	if whole, zoomed := lossScale(points, true), lossScale(points, false); whole.top != 8 || zoomed.top != 11 {
		t.Errorf("the scales are %+v and %+v", whole, zoomed)
	}
}
