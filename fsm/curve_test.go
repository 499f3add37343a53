package fsm

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/curve"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAJobsSamplesAreBoundedAndKeepTheLossesOfItsLastSeconds(t *testing.T) {
	s := startScript(t, level.LossRanges)
	spike := &apiv1.LossRange{LowestMicros: 2, HighestMicros: 60, HighestStep: 9}
	last := &apiv1.LossRange{LowestMicros: 3, HighestMicros: 90, HighestStep: 201}
	train := func(from, to uint64) {
		for step := from; step <= to; step++ {
			s.ms += 60_000
			p := &logv1.Progressed{Step: step, LossMicros: new(int64(3))}
			if step == spike.HighestStep {
				p.LossRange = spike
			}
			s.tell(p)
		}
	}
	train(1, 200)
	s.report(1, s.job, s.fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 1, 0)})
	s.report(1, s.job, s.fence, last)
	s.report(1, s.job, s.fence, &logv1.AttemptReaped{})
	s.report(1, s.job, s.fence, &apiv1.LossRange{HighestMicros: 999}) // The node has no part in the attempt any more.
	s.begin()
	train(201, 500)

	first, second := s.check().Attempt(s.job, 1).Samples, s.attempt().Samples
	if total := len(first) + len(second); total != curve.MaxSamples {
		t.Errorf("the job has %d samples", total)
	}
	hasSpike := slices.ContainsFunc(first, func(s *apiv1.ProgressSample) bool { return proto.Equal(s.LossRange, spike) })
	if !hasSpike || !proto.Equal(first[len(first)-1].LossRange, last) {
		t.Errorf("the first attempt has the samples %v", first)
	}
}
