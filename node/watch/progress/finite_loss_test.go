package progress

import (
	"slices"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheLastFiniteLossIsReportedEarlyOnceAMinute(t *testing.T) {
	w := New(Config{})
	w.Tend(Attempt{Name: "a"})
	var told []uint64
	for step := uint64(1); step < 50; step++ {
		w.HearTraining("a", step)
		if step < 10 || step == 20 {
			w.HearFiniteLoss("a", &apiv1.FiniteLoss{Step: step})
		}
		w.Hear("a", nil, step)
		if p, _ := w.attempts["a"].due(time.Duration(step)*time.Second, Rules{}); p.GetFiniteLoss() != nil {
			told = append(told, p.FiniteLoss.Step)
		}
	}
	if !slices.Equal(told, []uint64{1, 9}) {
		t.Errorf("the losses of the steps %v were told", told)
	}
}
