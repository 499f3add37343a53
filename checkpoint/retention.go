package checkpoint

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Policy is what retention is asked to do with a ledger.
type Policy struct {
	// Keep is the number of steps to keep of each series; 0 keeps all.
	Keep uint32
	// Job owns the ledger. Without it, every entry whose origin is uncertain or foreign is kept.
	Job *apiv1.Job
	// Hold has further paths to keep, each with the reason. The other parts of their steps are kept too.
	Hold map[string]string
}

// Plan decides for each entry that is not pruned whether retention removes it, and says why. The decisions are in the ledger's order.
//
// A complete checkpoint is removed only if its run has Keep newer steps that each replace everything that was saved at its step. See
// docs/reference/checkpoint-layouts.md for the rules.
func Plan(ledger []*apiv1.Checkpoint, policy Policy) []*apiv1.RetentionDecision {
	saves := locateSaves(ledger, policy.Job)
	resumed := Candidates(ledger, nil)
	for _, s := range saves {
		s.kept = s.protection(policy)
		if s.kept == "" && len(resumed) > 0 && s.entry == resumed[0] {
			s.kept = "the job would resume from it"
		}
		if s.kept == "" && len(resumed) > 0 {
			s.kept = doubtAbout(s.entry, resumed[0])
		}
	}
	for _, steps := range stepsByRun(saves) {
		for i, parts := range steps {
			keepUnlessReplaced(parts, steps[i+1:], policy.Keep)
		}
		keepNewestSound(steps)
		keepLastSaved(steps)
		for _, parts := range steps {
			keepTogether(parts)
		}
	}
	keepNested(saves, resumed)
	decisions := make([]*apiv1.RetentionDecision, len(saves))
	for i, s := range saves {
		decisions[i] = &apiv1.RetentionDecision{Checkpoint: s.entry, Remove: s.kept == "", Message: cmp.Or(s.kept, s.replaced)}
	}
	return decisions
}

// Removed returns the entries that the decisions remove, lowest step first.
func Removed(decisions []*apiv1.RetentionDecision) []*apiv1.Checkpoint {
	var removed []*apiv1.Checkpoint
	for _, d := range decisions {
		if d.GetRemove() {
			removed = append(removed, d.GetCheckpoint())
		}
	}
	slices.SortStableFunc(removed, func(a, b *apiv1.Checkpoint) int { return cmp.Compare(a.GetStep(), b.GetStep()) })
	return removed
}

// Prunable returns the entries that Plan removes if keep steps of each series are to stay, lowest step first; 0 keeps all. Whoever removes
// their files must first look for what the ledger cannot tell, as checkpoint/store's Review does.
func Prunable(ledger []*apiv1.Checkpoint, keep uint32) []*apiv1.Checkpoint {
	if keep == 0 {
		return nil
	}
	return Removed(Plan(ledger, Policy{Keep: keep}))
}

// save is an entry while retention is planned.
type save struct {
	position
	entry *apiv1.Checkpoint
	// index is the entry's place in the ledger.
	index int
	// epoch is the epoch in its path, or 0.
	epoch uint64
	// own is set if the job wrote it, or has adopted it.
	own bool
	// kept is why it stays; replaced is why it need not.
	kept, replaced string
}

func locateSaves(ledger []*apiv1.Checkpoint, job *apiv1.Job) []*save {
	live := slices.DeleteFunc(slices.Clone(ledger), (*apiv1.Checkpoint).GetPruned)
	positions := locate(live)
	elements := elementsOf(job, live, positions)
	saves := make([]*save, len(live))
	for i, c := range live {
		saves[i] = &save{position: positions[i], entry: c, index: i, own: isOwn(job, c, elements[i])}
		saves[i].epoch = readNumbers(c.GetPath(), c.GetStep()).epoch
	}
	return saves
}

func isOwn(job *apiv1.Job, c *apiv1.Checkpoint, named element) bool {
	switch originOf(c) {
	case originUncertain:
		return named == thisElement
	case originForeign:
		return job.GetSpec().GetCheckpoint().GetAcceptOlder() && c.GetOtherJobId() == 0 && named != otherElement && !c.GetExcluded()
	case originCommitted, originOwn:
		return true
	default:
		return named != otherElement
	}
}

// protection returns why the entry stays however many newer ones there are; "" if nothing protects it.
func (s *save) protection(policy Policy) string {
	c := s.entry
	switch {
	case c.GetPinned():
		return "it is pinned"
	case AwaitsEvaluation(c):
		return "it is pinned until its evaluation has ended"
	case c.GetAbandoned():
		return "a rollback has abandoned it; prune it by its path"
	case c.GetSkipped():
		return "the job could not resume from it, and somebody may want to find out why"
	case c.GetTorn():
		return "it is torn, and only complete checkpoints are removed"
	case c.GetVerdict() != complete:
		return "it is not known to be complete, and only complete checkpoints are removed"
	case originOf(c) == originUncertain && !s.own:
		return fmt.Sprintf("job %d may have written it; give each job its own --checkpoint-dir", c.GetOtherJobId())
	case !s.own && c.GetOtherJobId() != 0:
		return fmt.Sprintf("job %d wrote it", c.GetOtherJobId())
	case !s.own:
		return "this job did not write it"
	case c.GetShared():
		return fmt.Sprintf("job %d has also recorded it", c.GetOtherJobId())
	case policy.Hold[c.GetPath()] != "":
		return policy.Hold[c.GetPath()]
	case policy.Keep == 0:
		return "--checkpoint-keep is not set"
	}
	return ""
}

// doubtAbout returns why an entry stays although its step may be low; "" if there is no doubt. resumed is the job's resume point.
func doubtAbout(c, resumed *apiv1.Checkpoint) string {
	if !hasOrigin(resumed) {
		return ""
	}
	isSavedLater := resumed.GetModifyTime() != nil && c.GetModifyTime().AsTime().After(resumed.GetModifyTime().AsTime())
	isRound := c.GetStep()%10 == 0
	switch {
	case isSavedLater && compareContents(c, resumed) >= 0:
		return "it was saved after the checkpoint that the job would resume from"
	case !isRound && isNamedFreely(c) && IsPlainCounter(path.Base(c.GetPath())):
		return "its number may be a seed; put \"step\" before it"
	}
	return ""
}

// stepsByRun groups the job's own usable saves by run, and those of a run by step, lowest step first. Runs are in order of appearance.
func stepsByRun(saves []*save) [][][]*save {
	var runs [][]*save
	places := map[string]int{}
	for _, s := range saves {
		isUseful := s.entry.GetVerdict() == complete || s.entry.GetVerdict() == unknown
		if !s.own || !usable(s.entry) || !isUseful {
			continue
		}
		if !s.numbered() {
			s.kept = cmp.Or(s.kept, "it is the only one of its series: its path has no step")
			continue
		}
		run := s.run()
		if _, known := places[run]; !known {
			places[run] = len(runs)
			runs = append(runs, nil)
		}
		runs[places[run]] = append(runs[places[run]], s)
	}
	grouped := make([][][]*save, len(runs))
	for i, run := range runs {
		slices.SortStableFunc(run, func(a, b *save) int { return cmp.Compare(a.step, b.step) })
		for j, s := range run {
			if j == 0 || s.step != run[j-1].step {
				grouped[i] = append(grouped[i], nil)
			}
			last := len(grouped[i]) - 1
			grouped[i][last] = append(grouped[i][last], s)
		}
	}
	return grouped
}

// replaces reports whether a save of a newer step makes an older one dispensable. A checkpoint that has lost a third of its size has lost
// something, even where its format does not show what: the smallest optimizer state is as large as the weights.
func (s *save) replaces(older *save) bool {
	newer, old := s.entry, older.entry
	switch {
	case s.series != older.series || !s.follows(older):
		return false
	case newer.GetVerdict() != complete && old.GetVerdict() == complete:
		return false
	case hasDiverged(newer) && !hasDiverged(old):
		return false
	case newer.GetWeightsOnly() && !old.GetWeightsOnly():
		return false
	}
	return newer.GetBytes() >= old.GetBytes()/3*2
}

// follows reports whether a save of a higher step is also later by its files' times and by its epoch. Otherwise the order is in doubt.
func (s *save) follows(older *save) bool {
	saved, olderSaved := s.entry.GetModifyTime(), older.entry.GetModifyTime()
	isEarlier := saved != nil && olderSaved != nil && saved.AsTime().Before(olderSaved.AsTime())
	return !isEarlier && s.epoch >= older.epoch
}

// replacing counts the newer steps that replace all of the parts.
func replacing(parts []*save, newer [][]*save) uint32 {
	var count uint32
	for _, step := range newer {
		lacksPart := slices.ContainsFunc(parts, func(part *save) bool {
			return !slices.ContainsFunc(step, func(s *save) bool { return s.replaces(part) })
		})
		if !lacksPart {
			count++
		}
	}
	return count
}

// keepUnlessReplaced keeps the parts of one step unless enough newer steps replace them all.
func keepUnlessReplaced(parts []*save, newer [][]*save, keep uint32) {
	count := replacing(parts, newer)
	for _, s := range parts {
		switch {
		case s.kept != "":
		case count >= keep && count == 1:
			s.replaced = "a newer step replaces it"
		case count >= keep:
			s.replaced = fmt.Sprintf("%d newer steps replace it", count)
		default:
			s.kept = s.whyNotReplaced(newer, keep)
		}
	}
}

func (s *save) whyNotReplaced(newer [][]*save, keep uint32) string {
	var steps, full uint32
	isOutOfOrder, hasNaN := false, false
	for _, step := range newer {
		i := slices.IndexFunc(step, func(n *save) bool { return n.series == s.series && n.entry.GetVerdict() == complete })
		if i >= 0 {
			steps++
			isOutOfOrder = isOutOfOrder || !step[i].follows(s)
			hasNaN = hasNaN || hasDiverged(step[i].entry)
		}
		if i >= 0 && !step[i].entry.GetWeightsOnly() {
			full++
		}
	}
	switch {
	case steps == 0:
		return "it is the newest of its series"
	case isOutOfOrder:
		return "it may be newer than checkpoints of higher steps"
	case steps < keep:
		return fmt.Sprintf("it is among the newest %d of its series", keep)
	case hasNaN:
		return "newer ones have NaN weights"
	case full < keep && !s.entry.GetWeightsOnly():
		return "it is a full training state, and newer ones hold weights only"
	case replacing([]*save{s}, newer) < keep:
		return "newer ones are much smaller and may hold less"
	}
	return fmt.Sprintf("newer steps lack something that was saved with it at step %d", s.step)
}

// keepLastSaved keeps the entry of each series that was entered last: after a return to an older step, the job works on that one.
func keepLastSaved(steps [][]*save) {
	last := map[string]*save{}
	for _, s := range slices.Concat(steps...) {
		before := last[s.series]
		isLater := before == nil || cmp.Or(compareTimes(s.entry, before.entry), cmp.Compare(s.index, before.index)) > 0
		if isLater && s.entry.GetVerdict() == complete {
			last[s.series] = s
		}
	}
	for _, s := range last {
		s.kept = cmp.Or(s.kept, "it is the last one saved of its series")
	}
}

// keepTogether keeps all parts of a step if one complete part stays.
func keepTogether(parts []*save) {
	i := slices.IndexFunc(parts, func(s *save) bool { return s.kept != "" && s.entry.GetVerdict() == complete })
	if i < 0 {
		return
	}
	for _, s := range parts {
		s.kept = cmp.Or(s.kept, fmt.Sprintf("it was saved at the same step as %s, which is kept", parts[i].entry.GetPath()))
	}
}
