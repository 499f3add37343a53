package checkpoint

import (
	"cmp"
	"path"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The checkpoint that was saved last is the newest, unless there is evidence that it is not further in training: copying or touching an
// old checkpoint makes its files new too. Numbers are such evidence only where they are values of one counter. supersedes decides within a
// family, and isBehind between families.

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
	// place is the entry's place in the order by step.
	place int
	// copyWords counts the words such as "best" in the path.
	copyWords int
	// directory contains the checkpoint.
	directory string
	// hasStatedStep is set if the step comes from the contents or from a commit, and not from the name.
	hasStatedStep bool
}

func newDated(c *apiv1.Checkpoint, place int) dated {
	return dated{
		reading: readNumbers(c.GetPath(), c.GetStep()), entry: c, saved: c.GetModifyTime().AsTime(), place: place,
		copyWords: countCopyWords(c.GetPath()), directory: path.Dir(c.GetPath()),
		hasStatedStep: c.GetStep() > 0 && !hasNumber(path.Base(c.GetPath()), c.GetStep()),
	}
}

// family has the saves whose paths differ only in the values of their counters.
type family struct {
	// ranked are the saves that are not merged yet, best first.
	ranked []dated
	// began is the time of the first save.
	began time.Time
	steps map[progress]bool
}

func newFamily(byStep []dated) *family {
	f := &family{ranked: rankFamily(byStep), began: byStep[0].saved, steps: map[progress]bool{}}
	for _, d := range byStep {
		f.steps[d.progress] = true
		if d.saved.Before(f.began) {
			f.began = d.saved
		}
	}
	return f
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
	if len(byStep) < 2 {
		return byStep
	}
	mayLeadAsCopy := countCopyWords(byStep[0].GetPath()) > 0
	if stepsRiseWithTime(byStep) && !mayLeadAsCopy {
		return byStep
	}
	var names []string
	members := map[string][]dated{}
	for i, c := range byStep {
		d := newDated(c, i)
		if members[d.family] == nil {
			names = append(names, d.family)
		}
		members[d.family] = append(members[d.family], d)
	}
	families := make([]*family, len(names))
	for i, name := range names {
		families[i] = newFamily(members[name])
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

// mergeByTime merges ranked families. The next entry is always the latest of their best saves that is behind no earlier one.
func mergeByTime(families []*family) []*apiv1.Checkpoint {
	var merged []*apiv1.Checkpoint
	for len(families) > 0 {
		slices.SortFunc(families, func(f, g *family) int {
			return cmp.Or(g.ranked[0].saved.Compare(f.ranked[0].saved), cmp.Compare(f.ranked[0].place, g.ranked[0].place))
		})
		next := 0
		for slices.ContainsFunc(families[next+1:], families[next].isBehind) {
			next++
		}
		f := families[next]
		merged = append(merged, f.ranked[0].entry)
		f.ranked = f.ranked[1:]
		if len(f.ranked) == 0 {
			families = slices.Delete(families, next, next+1)
		}
	}
	return merged
}

// isBehind reports whether there is evidence that the family's best save is not further in training than that of another family, although
// its files are newer.
func (f *family) isBehind(other *family) bool {
	later, earlier := f.ranked[0], other.ranked[0]
	laterStep, earlierStep := later.comparableStep(later.entry), earlier.comparableStep(earlier.entry)
	if later.copyWords != earlier.copyWords && laterStep == earlierStep {
		return later.copyWords > earlier.copyWords
	}
	if laterStep >= earlierStep {
		return false
	}
	isCopy := later.copyWords > earlier.copyWords
	isSimultaneous := later.saved.Sub(earlier.saved) < minSaveGap
	statesLowerStep := later.hasStatedStep && later.directory == earlier.directory
	isOtherJobs := later.entry.GetOrigin() == originForeign && earlier.entry.GetOrigin() != originForeign
	// The parts of a state are saved in turns. The phases of a run follow one another.
	isLatePart := later.step > 0 && later.epoch <= earlier.epoch && other.steps[later.progress] && f.began.Before(earlier.saved)
	return isCopy || isSimultaneous || statesLowerStep || isOtherJobs || isLatePart
}

// isFurtherAtSameStep reports whether a checkpoint that ranks above one of the same step is further in training: its step is unknown, or
// another number in its name has moved on, as in epoch_2_step_500 after epoch_1_step_500.
func isFurtherAtSameStep(c, earlier *apiv1.Checkpoint) bool {
	if !hasOrigin(c) {
		return false
	}
	a, b := readNumbers(c.GetPath(), c.GetStep()), readNumbers(earlier.GetPath(), earlier.GetStep())
	return c.GetStep() == 0 || (a.family == b.family && maskMeasurements(c.GetPath()) != maskMeasurements(earlier.GetPath()))
}
