package jobreport

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestNoRemedyRepeatsWhatTheUserDid(t *testing.T) {
	const class = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	for want, job := range map[string]*apiv1.Job{
		Remedy(class):     {},
		"submit it again": {Spec: &apiv1.JobSpec{Requeue: true}},
		"":                {Status: &apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_CANCELLED}},
	} {
		if got := RemedyFor(job, class); got != want {
			t.Errorf("%v: %q", job, got)
		}
	}
}

func TestAJobWithAutoResumeIsNotToldToUseIt(t *testing.T) {
	job := &apiv1.Job{Spec: &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}}
	if got := RemedyFor(job, apiv1.FailureClass_FAILURE_CLASS_USER_CODE); got != "see its last output" {
		t.Errorf("the remedy is %q", got)
	}
}

func TestLostStepsAreCountedOnlyBetweenKnownSteps(t *testing.T) {
	for _, c := range []struct{ saved, firstGlobal, want uint64 }{{10, 1, 6}, {0, 1, 0}, {10, 0, 0}, {2, 1, 0}} {
		attempt := &apiv1.Attempt{
			Number: 1, StartTime: timestamppb.Now(),
			Progress: &apiv1.Progress{Step: 16}, Watch: &apiv1.ProgressWatch{Step: 16}, FirstTrainingStep: c.firstGlobal,
			Samples: []*apiv1.ProgressSample{{Step: 8, Time: &timestamppb.Timestamp{Seconds: 1}}},
		}
		if got, _ := Loss(attempt, &apiv1.ResumePoint{Step: c.saved, SaveTime: timestamppb.Now()}); got != c.want {
			t.Errorf("%+v: %d steps are lost", c, got)
		}
	}
}

// The attempt was suspended for 70 of its 100 s.
func TestNoMoreWorkIsLostThanAnAttemptHasDone(t *testing.T) {
	attempt := &apiv1.Attempt{Number: 1, StartTime: atMs(0), EndTime: atMs(100_000), Suspension: &apiv1.Suspension{BeforeMs: 70_000}}
	if _, seconds := Loss(attempt, nil); seconds != 30 {
		t.Errorf("without a save it loses %d s", seconds)
	}
	if _, seconds := Loss(attempt, &apiv1.ResumePoint{Attempt: 1, SaveTime: atMs(90_000)}); seconds != 10 {
		t.Errorf("with a late save it loses %d s", seconds)
	}
}
