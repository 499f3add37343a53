package checkpoint

import (
	"slices"

	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// RanBeside reports whether attempts of the two jobs ran at the same time. The jobs of a chain never do.
func (w Writer) RanBeside(other Writer) bool {
	return slices.ContainsFunc(w.Attempts, func(a *apiv1.Attempt) bool {
		return slices.ContainsFunc(other.Attempts, func(b *apiv1.Attempt) bool { return startedBeforeEnd(a, b) && startedBeforeEnd(b, a) })
	})
}

func startedBeforeEnd(a, b *apiv1.Attempt) bool {
	if a.GetStartTime() == nil {
		return false
	}
	return b.GetEndTime() == nil || a.GetStartTime().AsTime().Before(b.GetEndTime().AsTime())
}

// ofConcurrentJobs returns, for each entry, whether a job that runs side by side with this one may have written it, although its series is
// one that this job may use. A series can have several writers: in model_ckpt_3.pt, the 3 may be an array index or a seed.
func ofConcurrentJobs(job *apiv1.Job, ledger []*apiv1.Checkpoint, positions []position, ranBeside func(*apiv1.Checkpoint) bool) []bool {
	excluded := make([]bool, len(ledger))
	if !slices.ContainsFunc(ledger, isInDoubt) {
		return excluded
	}
	// A job that resubmits itself overlaps with its successor for a moment.
	adopts := job.GetSpec().GetCheckpoint().GetAcceptOlder() && !isElement(job)
	contested, committed, full := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for i, c := range ledger {
		series := positions[i].series
		excluded[i] = c.GetOrigin() == originForeign && c.GetOtherJobId() != 0 && !adopts && ranBeside(c)
		contested[series] = contested[series] || excluded[i]
		committed[series] = committed[series] || c.GetOrigin() == originCommitted
		if c.GetVerdict() == complete && !c.GetWeightsOnly() {
			full[series] = true
		}
	}
	elements := elementsOf(job, ledger, positions)
	for i, c := range ledger {
		p := positions[i]
		_, isPrivate := declaredAbove(job, c.GetPath())
		switch {
		case !isInDoubt(c) || elements[i] == thisElement:
			excluded[i] = false
		case c.GetOrigin() == originForeign:
			isSweep := isElement(job) && !isPrivate && !runsOneAtATime(job)
			excluded[i] = excluded[i] || (isSweep && mayNumberJobs(job, c, p))
		case contested[p.series]:
			excluded[i] = true
		case !committed[p.series]:
			// Elements run the same script: if there is only one series, all of them save there.
			excluded[i] = mayNumberJobs(job, c, p) || (isElement(job) && len(full) <= 1)
		}
	}
	return excluded
}

func isInDoubt(c *apiv1.Checkpoint) bool {
	return originOf(c) == originUncertain || c.GetOrigin() == originForeign
}

// mayNumberJobs reports whether the number that is read as the step may tell jobs apart instead.
func mayNumberJobs(job *apiv1.Job, c *apiv1.Checkpoint, p position) bool {
	statesStep := c.GetFormat() == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER || c.GetFormat() == described
	if !p.numbered() || hasCounterLabel(p.root) || statesStep {
		return false
	}
	return isElement(job) || isNamedFreely(c)
}

// runsOneAtATime reports whether an array was submitted with %1.
func runsOneAtATime(job *apiv1.Job) bool {
	_, throttle, err := indexes.ParseArray(job.GetSpec().GetArray())
	return err == nil && throttle == 1
}
