package checkpoint

import (
	"cmp"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Neither steps nor times alone order checkpoints. The number that is read as the step may restart, wrap or be no step at all, and copying
// or touching an old checkpoint makes its files new. Where the two disagree, the rules in this file decide.

const (
	// maxSlots bounds the numbers that are taken for slots which a job overwrites in turn: ckpt_0, ckpt_1, ckpt_0.
	maxSlots = 10
	// minSaveGap is the least time between two saves with training in between. One command that touches many files is faster.
	minSaveGap = 500 * time.Millisecond
)

// dated is a checkpoint whose place in the order is being decided.
type dated struct {
	reading
	entry *apiv1.Checkpoint
	saved time.Time
}

func hasOrigin(c *apiv1.Checkpoint) bool {
	return c.GetOrigin() != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED
}

// reconcileWithTimes takes entries that are ordered by contents and step, best first, and corrects the order where the times of the saves
// show that the steps mislead. Entries have an origin only from feature level 8; below it the order stays.
func reconcileWithTimes(byStep []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	lacksTime := func(c *apiv1.Checkpoint) bool { return c.GetModifyTime() == nil }
	if !slices.ContainsFunc(byStep, hasOrigin) || slices.ContainsFunc(byStep, lacksTime) {
		return byStep
	}
	full := slices.IndexFunc(byStep, (*apiv1.Checkpoint).GetWeightsOnly)
	if full < 0 {
		return reorder(byStep)
	}
	return slices.Concat(reorder(byStep[:full]), reorder(byStep[full:]))
}

// reorder is reconcileWithTimes for entries of the same contents.
func reorder(byStep []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	if stepsRiseWithTime(byStep) {
		return byStep
	}
	var families [][]dated
	places := map[string]int{}
	for _, c := range byStep {
		d := dated{reading: readNumbers(c.GetPath(), c.GetStep()), entry: c, saved: c.GetModifyTime().AsTime()}
		if _, known := places[d.family]; !known {
			places[d.family] = len(families)
			families = append(families, nil)
		}
		families[places[d.family]] = append(families[places[d.family]], d)
	}
	stepsMislead := false
	for i, family := range families {
		families[i] = rankFamily(family)
		stepsMislead = stepsMislead || !slices.IsSortedFunc(families[i], func(a, b dated) int {
			return cmp.Compare(b.entry.GetStep(), a.entry.GetStep())
		})
	}
	if !stepsMislead {
		return byStep
	}
	return mergeByTime(families)
}

// stepsRiseWithTime reports whether no entry was saved after one of a higher step.
func stepsRiseWithTime(byStep []*apiv1.Checkpoint) bool {
	var latest, latestOfLowerStep time.Time
	for i, c := range slices.Backward(byStep) {
		if i+1 < len(byStep) && byStep[i+1].GetStep() < c.GetStep() {
			latestOfLowerStep = latest
		}
		saved := c.GetModifyTime().AsTime()
		if saved.Before(latestOfLowerStep) {
			return false
		}
		if saved.After(latest) {
			latest = saved
		}
	}
	return true
}

// rankFamily orders the saves of a family, best first. They are given by step, highest first.
func rankFamily(byStep []dated) []dated {
	rest := slices.Clone(byStep)
	slices.Reverse(rest)
	slices.SortStableFunc(rest, func(a, b dated) int { return a.saved.Compare(b.saved) })
	ranked := make([]dated, 0, len(rest))
	for len(rest) > 0 {
		best := furthest(rest)
		ranked = append(ranked, rest[best])
		rest = slices.Delete(rest, best, best+1)
	}
	return ranked
}

// furthest returns the place of the save that training goes on from. The saves are in the order of their times.
func furthest(saves []dated) int {
	best := 0
	for i := 1; i < len(saves); i++ {
		if saves[i].supersedes(saves[best]) || (i == best+2 && wentOnFromLowerStep(saves[:i+1])) {
			best = i
		}
	}
	return best
}

// supersedes reports whether d, whose files are newer, is also further in training than an earlier save of its family.
func (d dated) supersedes(earlier dated) bool {
	switch {
	case d.epoch != earlier.epoch:
		return d.epoch > earlier.epoch
	case d.step >= earlier.step:
		return true
	case slices.Compare(d.counters, earlier.counters) > 0:
		return true // a number before the step has risen: a date, a stage, an epoch without a label
	case !isNamedFreely(d.entry) || hasCounterLabel(d.entry.GetPath()):
		return false
	}
	isSlot := earlier.step < maxSlots
	return isSlot || !d.hasStep || countDifferences(d.counters, earlier.counters) != 1
}

func countDifferences(a, b []uint64) int {
	count := 0
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			count++
		}
	}
	return count
}

// wentOnFromLowerStep reports whether the last three saves show that an attempt's counter wrapped or was rolled back, and that training
// went on from there. One late save of a lower step may be a copy, and so may saves that came in alphabetical order.
func wentOnFromLowerStep(saves []dated) bool {
	highest, first, second := saves[len(saves)-3], saves[len(saves)-2], saves[len(saves)-1]
	isOneAttempt := first.entry.GetFence().GetAttempt() == highest.entry.GetFence().GetAttempt() && first.entry.GetOrigin() != originForeign
	isPaced := first.saved.Sub(highest.saved) >= minSaveGap && second.saved.Sub(first.saved) >= minSaveGap
	if !isOneAttempt || !isPaced || !second.supersedes(first) {
		return false
	}
	return !slices.IsSortedFunc(saves, func(a, b dated) int { return cmp.Compare(a.entry.GetPath(), b.entry.GetPath()) })
}

// mergeByTime merges ranked families whose steps cannot be compared.
func mergeByTime(families [][]dated) []*apiv1.Checkpoint {
	var merged []*apiv1.Checkpoint
	for len(families) > 0 {
		latest := 0
		for i, family := range families {
			if family[0].saved.After(families[latest][0].saved) {
				latest = i
			}
		}
		merged = append(merged, families[latest][0].entry)
		families[latest] = families[latest][1:]
		if len(families[latest]) == 0 {
			families = slices.Delete(families, latest, latest+1)
		}
	}
	return merged
}

// isFurtherAtSameStep reports whether another number in its name puts a checkpoint after one of the same step, as in epoch_2_step_500
// after epoch_1_step_500.
func isFurtherAtSameStep(c, earlier *apiv1.Checkpoint) bool {
	if !hasOrigin(c) {
		return false
	}
	a, b := readNumbers(c.GetPath(), c.GetStep()), readNumbers(earlier.GetPath(), earlier.GetStep())
	isLaterInEpoch := a.hasEpoch && a.epoch == c.GetStep() && slices.Compare(a.counters, b.counters) > 0
	return a.family == b.family && (a.compare(b.progress) > 0 || isLaterInEpoch)
}
