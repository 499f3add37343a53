package desired

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestCheckpointsAreSetAsideOnlyAfterCleanup(t *testing.T) {
	v := gang()
	v.Job(v.attempts[1].JobId).Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/c"}}
	v.attempts[1].State = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	for _, c := range []struct {
		earlier apiv1.AttemptState
		node    uint32
		want    bool
	}{
		{apiv1.AttemptState_ATTEMPT_STATE_ENDED, 1, true},
		{apiv1.AttemptState_ATTEMPT_STATE_ENDING, 1, false},
		{apiv1.AttemptState_ATTEMPT_STATE_ENDED, 2, false},
	} {
		v.attempts[0].State = c.earlier
		if got := desired(v, c.node, nil)[0].Ledger != nil; got != c.want {
			t.Errorf("%+v: ordered %t", c, got)
		}
	}
}
