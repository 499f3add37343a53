package desired

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

type viewAtLevel struct {
	desiredView
	level uint32
}

func (v viewAtLevel) Level() uint32 { return v.level }

func TestCheckpointsAreSetAsideOnlyAfterCleanupAndFromTheirLevel(t *testing.T) {
	v := gang()
	v.Job(v.attempts[1].JobId).Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/c"}}
	v.attempts[1].State = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	for _, c := range []struct {
		earlier     apiv1.AttemptState
		level, node uint32
		want        bool
	}{
		{apiv1.AttemptState_ATTEMPT_STATE_ENDED, level.SetAside, 1, true},
		{apiv1.AttemptState_ATTEMPT_STATE_ENDING, level.SetAside, 1, false},
		{apiv1.AttemptState_ATTEMPT_STATE_ENDED, level.SetAside - 1, 1, false},
		{apiv1.AttemptState_ATTEMPT_STATE_ENDED, level.SetAside, 2, false},
	} {
		v.attempts[0].State = c.earlier
		if got := desired(viewAtLevel{v, c.level}, c.node, nil)[0].Ledger != nil; got != c.want {
			t.Errorf("%+v: ordered %t", c, got)
		}
	}
}
