package checkpoint

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// stepParts has the places in the ledger of what a run saved at one step, by series.
type stepParts map[string]int

// partRules say what a feature level tells apart from the parts of one state.
type partRules struct{ hasStages, hasExports, hasRivals bool }

// wholeStateName is a name that has no word for what it holds, such as ckpt_step400.pt, and so names no part.
var wholeStateName = lazyregexp.New(`(?i)^(ckpt|checkpoint|snapshot|global|steps?|iter(ation)?|epoch|pth?|tar|[^a-z])*$`)

// isWholeState reports whether a save needs no weights beside it. A file with nothing but the optimizer is not
// weights only either, so the name must tell.
func isWholeState(c *apiv1.Checkpoint, series string) bool {
	isNamedSo := wholeStateName.MatchString(path.Base(series)) && !strings.Contains(strings.ToLower(path.Base(path.Dir(series))), "optim")
	return isNamedSo && !c.GetWeightsOnly()
}

// excludeHalfSteps excludes the newest step of a run if it lacks a part and the step before it is whole. It never goes back further: a series
// that has ended must not hold the job at its last step.
func excludeHalfSteps(ledger []*apiv1.Checkpoint, positions []position, excluded []bool, rules partRules) {
	runs := map[string][]int{}
	for i, p := range positions {
		if excluded[i] || !p.numbered() || isResultName(path.Base(p.series)) || p.countsWithinStep() {
			continue
		}
		run := p.run()
		runs[run] = append(runs[run], i)
	}
	for _, run := range runs { // runs have no entries in common, so their order does not matter
		if rules.hasStages {
			run = lastStage(ledger, positions, run)
		}
		hasParts := slices.ContainsFunc(run, func(i int) bool { return positions[i].series != positions[run[0]].series })
		if !hasParts {
			continue
		}
		for _, i := range halfStep(ledger, groupByStep(run, positions), rules) {
			excluded[i] = true
		}
	}
}

// lastStage leaves out the trainings that a script had finished before it began its last one. The parts of one state
// are saved in turns, whereas a finished training has saved several steps, all before the first of the next.
func lastStage(ledger []*apiv1.Checkpoint, positions []position, run []int) []int {
	run = slices.SortedStableFunc(slices.Values(run), func(i, j int) int {
		return saveTime(ledger[i]).AsTime().Compare(saveTime(ledger[j]).AsTime())
	})
	lastIn := map[string]int{}
	for place, i := range run {
		lastIn[positions[i].directory()] = place
	}
	begin, end := 0, 0
	for place, i := range run {
		if place > end && positions[run[begin]].step != positions[run[end]].step {
			begin = place
		}
		end = max(end, lastIn[positions[i].directory()])
	}
	return run[begin:]
}

// groupByStep groups the entries of a run, earliest step first. Epochs count only if every part names one.
func groupByStep(run []int, positions []position) []stepParts {
	readings := make([]reading, len(run))
	for j, i := range run {
		readings[j] = readNumbers(positions[i].root, positions[i].step)
	}
	lacksEpoch := slices.ContainsFunc(readings, func(r reading) bool { return !r.hasEpoch })
	byStep := map[progress]stepParts{}
	for j, i := range run {
		at := readings[j].progress
		if lacksEpoch {
			at.epoch = 0
		}
		if byStep[at] == nil {
			byStep[at] = stepParts{}
		}
		byStep[at][positions[i].series] = i
	}
	var steps []stepParts
	for _, at := range slices.SortedFunc(maps.Keys(byStep), progress.compare) {
		steps = append(steps, byStep[at])
	}
	return steps
}

// halfStep returns the newest of the steps that has a complete part, if the job should resume from the one before it. A part is expected if
// the two steps before had it: what is saved at longer intervals is not missed.
func halfStep(ledger []*apiv1.Checkpoint, steps []stepParts, rules partRules) stepParts {
	isThere := func(parts stepParts, series string) bool {
		i, ok := parts[series]
		return ok && usable(ledger[i]) && (ledger[i].GetVerdict() == complete || ledger[i].GetVerdict() == unknown)
	}
	isResumable := func(i int) bool { return usable(ledger[i]) && ledger[i].GetVerdict() == complete }
	last := len(steps) - 1
	for last > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(steps[last])), isResumable) {
		last--
	}
	if last == 0 {
		return nil
	}
	newest, previous, earlier := steps[last], steps[last-1], steps[max(0, last-2)]
	needsNoExport := false
	for series, i := range newest {
		needsNoExport = needsNoExport || rules.hasExports && isResumable(i) && isWholeState(ledger[i], series)
		before, ok := previous[series]
		if isResumable(i) && (!ok || !isResumable(before) || compareContents(ledger[before], ledger[i]) < 0) {
			return nil // the step before cannot stand in for it
		}
	}
	lacksPart := false
	for series := range previous {
		if _, isExpected := earlier[series]; !isExpected {
			continue
		}
		if !isThere(previous, series) {
			return nil
		}
		isOptional := needsNoExport && ledger[previous[series]].GetWeightsOnly()
		lacksPart = lacksPart || !isOptional && !isThere(newest, series)
	}
	if !lacksPart {
		return nil
	}
	return newest
}
