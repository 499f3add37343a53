package progress

import (
	"bytes"
	"os"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestATriedLogShowsWhatANodeWouldFind(t *testing.T) {
	const sound = "loading\nstep 10/100 loss 2.5\rstep 20/100 loss 2.4\nstep 30/100 loss 2.3\n"
	try := func(log string, recovery *apiv1.RecoveryPolicy) LogSummary {
		got, err := TryLog(strings.NewReader(log), recovery)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	got := try(sound, nil)
	hasSteps := got.Lines == 3 && got.FirstStep == 10 && got.LastStep == 30 && got.TotalSteps == 100 && got.IsUnfinished
	if !hasSteps || *got.LastLoss != 2.3 || got.Failure != nil || got.FirstError != nil {
		t.Errorf("a sound log: %+v", got)
	}
	own := &apiv1.RecoveryPolicy{
		Hang:       &apiv1.HangDetection{FailurePattern: "FATAL"},
		Policy:     &apiv1.Policy{Limits: &apiv1.PolicyLimits{NanLines: 2}},
		ErrorRules: []*apiv1.OwnErrorRule{{Name: "OWN", Kind: apiv1.ErrorKind_ERROR_KIND_NODE, Contains: []string{"bad gpu"}}},
	}
	got = try(sound+"step 40/100 loss nan\nstep 50/100 loss nan\n", own)
	if got.FailureLine != 5 || got.Failure.GoodStep != 30 || got.Failure.IsFailureLine || len(got.Warnings) != 1 {
		t.Errorf("a divergence: %+v", got)
	}
	got = try(sound+strings.Repeat("x", 2*maxTriedLine)+"\nFATAL: bad GPU", own)
	if got.FailureLine != 5 || !got.Failure.IsFailureLine || got.FirstError.GetName() != "OWN" {
		t.Errorf("a failure line: %+v", got)
	}
	if got = try("step: 70  loss: nan\n"+sound, nil); got.Failure != nil {
		t.Errorf("a quoted NaN: %+v", got)
	}
	if _, err := TryLog(strings.NewReader(""), &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{ProgressPattern: "("}}); err == nil {
		t.Error("an invalid pattern is accepted")
	}
}

// The files are what a real Trainer printed, which had 57 steps to make and evaluated at every 20th.
func TestOnlyATrainerThatWasStoppedIsUnfinished(t *testing.T) {
	for name, lastStep := range map[string]uint64{"finished": 57, "stopped": 23} {
		log, err := os.ReadFile("testdata/trainer-" + name + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		got, err := TryLog(bytes.NewReader(log), nil)
		if err != nil || got.LastStep != lastStep || got.TotalSteps != 57 || got.IsUnfinished != (lastStep < 57) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}
