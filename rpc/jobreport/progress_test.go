package jobreport

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAnOlderLossIsShownWithItsOwnStep(t *testing.T) {
	attempt := &apiv1.Attempt{FirstTrainingStep: 1, Samples: []*apiv1.ProgressSample{{Step: 3, LossMicros: new(int64(6e6))}}}
	for step, want := range map[uint64]string{3: "step 3, loss 6", 60: "step 60, loss 6 at step 3"} {
		if got := describeStep(step, attempt); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
