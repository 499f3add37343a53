package jobreport

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

func TestAFindingIsReportedWithTheActionThatWasTaken(t *testing.T) {
	const (
		fail    = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
		hold    = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
		inPlace = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	)
	roles := &apiv1.JobSpec{Roles: []*apiv1.JobRole{{Name: "trainer"}}}
	groups := &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{GroupSize: 1}}
	for _, c := range []struct {
		spec       *apiv1.JobSpec
		kind       apiv1.FindingKind
		response   apiv1.Response
		action     apiv1.RecoveryAction
		outlastedS int64
		want       string
	}{
		{nil, policy.Crash, policy.Act, hold, 0, "hold the job"},
		{nil, policy.Crash, policy.Act, fail, 0, "end the job"},
		{nil, policy.Standstill, policy.Act, hold, 0, "end the attempt and hold the job"},
		{nil, policy.Standstill, policy.Act, inPlace, 0, "end the attempt and restart the job"},
		{nil, policy.Standstill, policy.Warn, fail, 60, "end the attempt and restart the job"},
		{nil, policy.OldSave, policy.Act, hold, 60, "delete the oldest save"},
		{roles, policy.Crash, policy.Act, fail, 60, "restart only the role that had failed"},
		{roles, policy.Crash, policy.Act, hold, 0, "hold the job"},
		{roles, policy.Standstill, policy.Act, inPlace, 5, "end the attempt and restart the job"},
		{groups, policy.Crash, policy.Act, fail, 60, "end only the replica group that had failed"},
	} {
		attempt := &apiv1.Attempt{Action: c.action, EndTime: &timestamppb.Timestamp{Seconds: 100 + c.outlastedS}}
		finding := &apiv1.Finding{Kind: c.kind, Response: c.response, Time: &timestamppb.Timestamp{Seconds: 100}}
		if got := Action(c.spec, attempt, finding); got != c.want {
			t.Errorf("%v with %v: %q, want %q", finding, c.action, got, c.want)
		}
	}
}

func TestAnAttemptThatHasHeldItsJobSaysSo(t *testing.T) {
	attempt := &apiv1.Attempt{Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE, LackedCheckpoint: true}
	if got := Decision(attempt); got != "requeued and held" {
		t.Errorf("the decision is %q", got)
	}
}
