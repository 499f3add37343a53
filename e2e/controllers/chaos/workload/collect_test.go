package workload

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestThePreemptorOfAWithdrawnPreemptionIsRecorded(t *testing.T) {
	now := timestamppb.Now()
	withdrawn := &apiv1.Notice{ForJob: 7, WithdrawTime: now}
	got := startedAttempts([]*apiv1.Attempt{
		{StartTime: now, Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, Notice: withdrawn},
		{StartTime: now, Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION},
		{StartTime: now, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, Notice: withdrawn},
	}, nil)
	for i, want := range []uint32{7, 0, 0} {
		if got[i].PreemptedBy != want {
			t.Errorf("attempt %d was preempted by job %d, want %d", i, got[i].PreemptedBy, want)
		}
	}
}
