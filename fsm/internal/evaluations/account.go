package evaluations

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// FollowAccount gives the evaluations in a training's next specification its new account, if they had its old one.
func FollowAccount(v *state.View, training *apiv1.Job, next *apiv1.JobSpec) {
	evaluation, old := next.Evaluation.GetJob(), training.Spec.Account
	if v.Level() < level.MovedEvaluations || evaluation == nil || next.Account == old || evaluation.Account != old {
		return
	}
	next.Evaluation = proto.CloneOf(next.Evaluation)
	moved, owner := next.Evaluation.Job, records.OwnerOf(training)
	// The new account may not have the QOS that was the default in the old one.
	if _, defaultQos := quota.Named(v, &apiv1.JobSpec{Account: old}, owner); moved.Qos == defaultQos {
		moved.Qos = ""
	}
	moved.Account = next.Account
	moved.Account, moved.Qos = quota.Named(v, moved, owner)
}
