package pairtest

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestARestartedAgentSkipsOnlyTheRoundThatItFinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		tests := []*nodev1.DesiredPairTest{{WantsAnswer: true, Round: 1}, {}, {WantsAnswer: true, Round: 3}, nil}
		var got []apiv1.PairAnswer_Result
		Member{
			Order: func() *nodev1.DesiredAttempt {
				return &nodev1.DesiredAttempt{PairTest: tests[time.Since(began)/time.Minute]}
			},
			Check: func(context.Context, *nodev1.DesiredAttempt) *apiv1.PairAnswer {
				return &apiv1.PairAnswer{Result: apiv1.PairAnswer_RESULT_FAILED}
			},
			Report: func(answer *apiv1.PairAnswer) { got = append(got, answer.Result) },
		}.TakePart(t.Context())
		if !slices.Equal(got, []apiv1.PairAnswer_Result{apiv1.PairAnswer_RESULT_UNKNOWN, apiv1.PairAnswer_RESULT_FAILED}) {
			t.Errorf("it answers %v", got)
		}
	})
}
