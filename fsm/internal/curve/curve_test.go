package curve

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const usualLoss, spikeLoss = 2_600_000, 6_000_000

// train reports once a minute, one step each. The loss has a spike within the minutes that isSpike names.
func train(minutes, attemptMinutes int64, isSpike func(minute int64) bool) (attempts []*apiv1.Attempt) {
	tx := txn.Tx{State: state.New(), Revision: &apiv1.Revision{}}
	for minute := range minutes {
		number, now := uint32(minute/attemptMinutes+1), &timestamppb.Timestamp{Seconds: 60 * minute}
		a := tx.State.Attempt(1, number)
		if a == nil {
			a = &apiv1.Attempt{JobId: 1, Number: number}
		}
		store(tx, a, Extend(a, now, &logv1.Progressed{Step: uint64(minute), LossMicros: new(int64(usualLoss))}))
		Thin(tx, 1)
		losses := &apiv1.LossRange{LowestMicros: usualLoss - 1000, HighestMicros: usualLoss + 1000, HighestStep: uint64(minute)}
		if isSpike(minute) {
			losses.HighestMicros = spikeLoss
		}
		TakeLosses(tx, tx.State.Attempt(1, number), losses)
	}
	for a := range tx.State.Attempts(1) {
		attempts = append(attempts, a)
	}
	return attempts
}

func TestSpikesSurviveWeeksAndManyAttemptsInAFixedSize(t *testing.T) {
	const minutes, spikeEvery = 21 * 24 * 60, 2999
	for _, attemptMinutes := range []int64{minutes, 700, 30} {
		attempts := train(minutes, attemptMinutes, func(minute int64) bool { return minute%spikeEvery == 500 })
		var samples, lastHour, spikes, bytes int
		var beforeS, longestS int64
		for _, a := range attempts {
			for _, s := range a.Samples {
				samples, bytes = samples+1, bytes+proto.Size(s)
				beforeS, longestS = s.Time.Seconds, max(longestS, s.Time.Seconds-beforeS)
				if s.Step >= minutes-60 {
					lastHour++
				}
				if step := int64(s.LossRange.HighestStep); s.LossRange.HighestMicros == spikeLoss {
					spikes++
					if step%spikeEvery != 500 || step/attemptMinutes+1 != int64(a.Number) {
						t.Errorf("attempt %d has a spike at step %d", a.Number, step)
					}
				}
			}
		}
		t.Logf("%d attempts: %d bytes, the longest interval is %d min", len(attempts), bytes, longestS/60)
		if samples != MaxSamples || lastHour != 60 || spikes != 10 || longestS > 8*3600 {
			t.Errorf("%d attempts have %d samples, %d of the last hour, %d spikes, and an interval of %d s",
				len(attempts), samples, lastHour, spikes, longestS)
		}
	}
}

func TestASampleHasTheTimeOfItsStepOnlyIfThatIsPlausible(t *testing.T) {
	a := &apiv1.Attempt{Samples: []*apiv1.ProgressSample{{Time: &timestamppb.Timestamp{Seconds: 100}}}}
	for toldS, wantS := range map[int64]int64{130: 130, 90: 160, 999: 160} {
		p := &logv1.Progressed{Step: 1, LastTime: &timestamppb.Timestamp{Seconds: toldS}}
		if got := Extend(a, &timestamppb.Timestamp{Seconds: 160}, p)[1].Time.Seconds; got != wantS {
			t.Errorf("a step of second %d has a sample of second %d, want %d", toldS, got, wantS)
		}
	}
}
