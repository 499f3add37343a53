package suspension

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func at(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: 1e9 + seconds} }

func TestAJobsClockRunsOnlyWhileItsTasksDo(t *testing.T) {
	const running = apiv1.JobState_JOB_STATE_RUNNING
	for name, c := range map[string]struct {
		status *apiv1.JobStatus
		want   time.Duration
	}{
		"running":    {&apiv1.JobStatus{State: running}, 100},
		"suspended":  {&apiv1.JobStatus{State: running, Suspension: &apiv1.Suspension{BeforeMs: 5000, Since: at(60)}}, 55},
		"completing": {&apiv1.JobStatus{State: running, Completing: true, EndTime: at(30)}, 30},
		"requeued":   {&apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_PENDING}, 0},
		"restarting": {&apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_CONFIGURING}, 0},
	} {
		c.status.StartTime = at(0)
		if got, hasStarted := JobElapsed(c.status, c.status.State, at(100).AsTime()); got != c.want*time.Second || hasStarted != (c.want > 0) {
			t.Errorf("%s: %v, %t, want %d s", name, got, hasStarted, c.want)
		}
	}
}

func TestAStepsTimeLeavesOutOnlyItsOwnSuspensions(t *testing.T) {
	attempt := &apiv1.Attempt{StartTime: at(0), Suspension: &apiv1.Suspension{BeforeMs: 30_000}}
	for name, c := range map[string]struct {
		step *apiv1.Step
		want time.Duration
	}{
		"the script":  {&apiv1.Step{StartTime: at(0)}, 70},
		"suspended":   {&apiv1.Step{StartTime: at(20), EndTime: at(60), Suspension: &apiv1.Suspension{BeforeMs: 10_000}}, 30},
		"later":       {&apiv1.Step{StartTime: at(60)}, 40},
		"not started": {&apiv1.Step{}, 0},
	} {
		if got := Elapsed(OfStep(c.step, attempt), at(100).AsTime()); got != c.want*time.Second {
			t.Errorf("%s: %v, want %d s", name, got, c.want)
		}
	}
}
