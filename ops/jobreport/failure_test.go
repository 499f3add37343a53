package jobreport

import (
	"testing"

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
