package demo

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnUntrueClaimIsNamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	text := "step 1 loss 2.3\nstep 10 loss 1.5\nstep 950 loss 0.2\n" +
		"resumed from /work/step-00000900.safetensors at step 900\nstep 910 loss 0.2\nstep 1500 loss 0.02\naccuracy 0.9300 on 297 images it never saw\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	good, err := readOutput(path)
	if err != nil {
		t.Fatal(err)
	}
	job := func(change func(*apiv1.GetJobResponse)) *apiv1.GetJobResponse {
		r := &apiv1.GetJobResponse{
			Job: &apiv1.Job{Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_COMPLETED, Restarts: 1}},
			Attempts: []*apiv1.Attempt{
				{Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: lostNode},
				{Resume: &apiv1.ResumePoint{Step: 900}},
			},
		}
		change(r)
		return r
	}
	nothing := func(*apiv1.GetJobResponse) {}
	fine := []failure{{what: "a", step: 1, later: 100, same: true}, {what: "b", step: 1, later: 100, same: true}, {what: "c", step: 1, later: 100, same: true}}
	loss := nodeLoss{step: 950}
	if untrue := (&show{failures: fine, loss: loss}).check(job(nothing), good); len(untrue) > 0 {
		t.Fatalf("a good run: %q", untrue)
	}
	repeated, rewound, stale, slow, dumb := good, good, good, good, good
	repeated.points = slices.Clone(good.points)
	repeated.points[2].X = 10
	rewound.points = slices.Clone(good.points)
	rewound.points[3].X = 1
	stale.resumedStep = 800
	slow.points = good.points[:2]
	dumb.accuracy = 0.5
	for want, c := range map[string]struct {
		job      *apiv1.GetJobResponse
		out      output
		failures []failure
	}{
		"ended as JOB_STATE_FAILED":      {job(func(r *apiv1.GetJobResponse) { r.Job.Status.State = apiv1.JobState_JOB_STATE_FAILED }), good, fine},
		"exit code is 0:9":               {job(func(r *apiv1.GetJobResponse) { r.Job.Status.ExitSignal = 9 }), good, fine},
		"3 attempts":                     {job(func(r *apiv1.GetJobResponse) { r.Attempts = append(r.Attempts, &apiv1.Attempt{}) }), good, fine},
		"step 10 follows step 10":        {job(nothing), repeated, fine},
		"step 1 follows step 900":        {job(nothing), rewound, fine},
		"did not end by the loss of n2":  {job(func(r *apiv1.GetJobResponse) { r.Attempts[0].FaultNode = "n1" }), good, fine},
		"chose the checkpoint of step 0": {job(func(r *apiv1.GetJobResponse) { r.Attempts[1].Resume = nil }), good, fine},
		"although step 900 was saved":    {job(func(r *apiv1.GetJobResponse) { r.Attempts[1].Resume.Step = 800 }), stale, fine},
		"last step in its output":        {job(nothing), slow, fine},
		"reads 50.0 %":                   {job(nothing), dumb, fine},
		"different processes":            {job(nothing), good, []failure{fine[0], fine[1], {what: "c", step: 1, later: 100}}},
		"stalled":                        {job(nothing), good, []failure{fine[0], fine[1], {what: "c", step: 90, later: 100, same: true}}},
		"2 processes were killed":        {job(nothing), good, fine[:2]},
	} {
		untrue := (&show{failures: c.failures, loss: loss}).check(c.job, c.out)
		if len(untrue) != 1 || !strings.Contains(untrue[0], want) {
			t.Errorf("%s: %q", want, untrue)
		}
	}
}

func TestAStepCountsAsSavedOnlyOnceALaterOneIsReported(t *testing.T) {
	for step, want := range map[int]int{950: 900, 1000: 900, 1010: 1000} {
		if got := (nodeLoss{step: step}).savedStep(); got != want {
			t.Errorf("after step %d: step %d counts as saved, want %d", step, got, want)
		}
	}
}
