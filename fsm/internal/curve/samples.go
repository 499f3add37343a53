package curve

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Extend returns the samples of a running attempt with a new one for a report. Thin must follow.
func Extend(a *apiv1.Attempt, now *timestamppb.Timestamp, p *logv1.Progressed) []*apiv1.ProgressSample {
	earliest := a.StartTime
	if len(a.Samples) > 0 {
		earliest = a.Samples[len(a.Samples)-1].Time
	}
	// A step can be most of a minute older than its report, which would make the step rate jump.
	at := now
	if p.LastTime.IsValid() && records.Later(p.LastTime, earliest) && records.Later(now, p.LastTime) {
		at = p.LastTime
	}
	return append(slices.Clone(a.Samples), &apiv1.ProgressSample{Time: at, Step: p.Step, LossMicros: p.LossMicros, LossFemtos: p.LossFemtos})
}

// TakeLosses adds a node's losses to the last sample of an attempt. Both may be nil.
func TakeLosses(tx txn.Tx, a *apiv1.Attempt, more *apiv1.LossRange) {
	if a == nil || more == nil || more.LowestMicros > more.HighestMicros {
		return
	}
	if len(a.Samples) == 0 {
		store(tx, a, []*apiv1.ProgressSample{{Time: cmp.Or(a.EndTime, tx.Now()), LossRange: more}})
		Thin(tx, a.JobId)
		return
	}
	last := len(a.Samples) - 1
	if wider := widen(a.Samples[last], more); wider != a.Samples[last] {
		store(tx, a, append(slices.Clone(a.Samples[:last]), wider))
	}
}

// lossesOf returns nil if a sample has no loss.
func lossesOf(s *apiv1.ProgressSample) *apiv1.LossRange {
	if s.LossRange != nil || s.LossMicros == nil {
		return s.LossRange
	}
	return &apiv1.LossRange{
		LowestMicros: *s.LossMicros, LowestFemtos: s.LossFemtos, HighestMicros: *s.LossMicros, HighestFemtos: s.LossFemtos, HighestStep: s.Step,
	}
}

// widen returns a copy of a sample that covers further losses, or the sample itself if it does already. more may be nil.
func widen(s *apiv1.ProgressSample, more *apiv1.LossRange) *apiv1.ProgressSample {
	own := lossesOf(s)
	joined := losses.Join(own, more)
	if joined == own {
		return s
	}
	wider := proto.CloneOf(s)
	wider.LossRange = proto.CloneOf(joined)
	return wider
}

func store(tx txn.Tx, a *apiv1.Attempt, samples []*apiv1.ProgressSample) {
	next := state.CopyAttempt(a)
	next.Samples, next.Revision = samples, tx.Revision
	tx.State.PutAttempt(next)
}
