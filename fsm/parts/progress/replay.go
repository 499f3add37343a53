package progress

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has decisions that only the replay of an old log meets. It is frozen.

// maxSamples bounds an attempt's curve below level.LossRanges.
const maxSamples = 32

// withSample returns a curve that ends at a new sample, and whose others stay evenly spaced.
func withSample(old []*apiv1.ProgressSample, now *timestamppb.Timestamp, p *logv1.Progressed) []*apiv1.ProgressSample {
	samples, n := slices.Clone(old), len(old)
	if n == maxSamples {
		for i := range n / 2 {
			samples[i] = samples[2*i]
		}
		samples = samples[:n/2]
	} else if n >= 2 && samples[n-1].Time.Seconds-samples[n-2].Time.Seconds < (now.Seconds-samples[0].Time.Seconds)/maxSamples {
		samples = samples[:n-1]
	}
	return append(samples, &apiv1.ProgressSample{Time: now, Step: p.Step, LossMicros: p.LossMicros})
}
