package joblog

import (
	"cmp"
	"context"
	"slices"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/watch/trainers"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reportSteps tells which steps each source has shown in a round. The first source is the heartbeats.
func (r *reporter) reportSteps(sources []*file, hasHeartbeats bool) {
	var all []trainers.Steps
	now := clustertime.Now()
	for i, f := range slices.Backward(sources) { // A standard output takes the steps of the scanner that it shares.
		if f.errorTime.After(r.steppedAt) && r.cfg.Raised != nil {
			r.cfg.Raised(cmp.Or(f.lastReadAt, r.steppedAt))
		}
		stretches := f.scanner.TakeStretches()
		if i == 0 && hasHeartbeats && len(stretches) == 0 {
			stretches = []trainlog.Stretch{{}}
		}
		for _, stretch := range stretches {
			all = append(all, trainers.Steps{
				Stretch: stretch, Path: f.Path, Step: f.step(), Since: cmp.Or(f.lastReadAt, r.steppedAt),
				FollowsError: slices.ContainsFunc(sources, func(other *file) bool {
					return other.scanner == f.scanner && other.errorTime.After(f.steppedAt)
				}),
			})
			f.steppedAt = now
		}
	}
	if r.steppedAt = now; len(all) > 0 && r.cfg.Stepped != nil {
		r.cfg.Stepped(all)
	}
}

// reportEnd tells how far the training of a step that has ended has come. isRead is unset if lines had to be left unread.
func (r *reporter) reportEnd(ctx context.Context, sources []*file, step uint32, isRead bool) {
	isScript := step == environ.BatchStep
	var extents []trainlog.Extent
	for _, f := range sources {
		if !isScript && f.step() != step && !f.isForAllSteps {
			continue
		}
		isQuote := f.isScripts() && f.scanner.IsInDoubt() && len(r.trainingSteps) > 0 // An srun has trained before it.
		if extent, hasTrained := f.scanner.TakeExtent(); hasTrained && !isQuote {
			extents = append(extents, extent)
		}
		isRead = isRead && f.failures == 0 && !f.sharing.isOn()
	}
	if len(extents) == 0 {
		return
	}
	for _, f := range sources {
		if f.isScripts() { // What it has shown so far is a copy of this training, or an earlier one.
			f.scanner.TakeExtent()
		}
	}
	var end trainlog.Extent
	if isRead {
		end = findFurthest(extents)
	}
	// The script may have filtered its copy of an srun's lines.
	mayBeCopy := isScript && end.Total == r.toldEnd.Total && end.Step <= r.toldEnd.Step
	if mayBeCopy && (end.Total > 0 || end.Logged <= r.toldEnd.Logged && r.toldEnd.Logged > 0) {
		return
	}
	told := &apiv1.TrainingEnd{Step: end.Step, TotalSteps: end.Total}
	if r.cfg.TellsEveryEnd {
		told.LoggedStep, told.NanLines, told.StepId = end.Logged, uint32(end.NaNLines), step
	} else if hasNothingToRevoke := end.Total == 0 && r.toldEnd.Total == 0; hasNothingToRevoke {
		return
	}
	r.toldEnd = end
	r.cfg.Ended(ctx, told)
}

// findFurthest returns the extent that is nearest to its total. If no total can be trusted, Step and Total are 0.
func findFurthest(extents []trainlog.Extent) (furthest trainlog.Extent) {
	share := func(x trainlog.Extent) float64 { return float64(x.Step) / float64(x.Total) }
	var withoutTotal trainlog.Extent
	for _, x := range extents {
		switch {
		case x.Total == 0:
			if x.Logged >= withoutTotal.Logged {
				withoutTotal.Logged, withoutTotal.NaNLines = x.Logged, x.NaNLines
			}
		case furthest.Total == 0 || share(x) > share(furthest):
			furthest = x
		}
	}
	if hasGoneOnElsewhere := withoutTotal.Logged > furthest.Step; hasGoneOnElsewhere || furthest.Total == 0 {
		return withoutTotal
	}
	return furthest
}
