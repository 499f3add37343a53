package checkpoint

import (
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// element says which element of a job array a series is named after.
type element int

const (
	noElement element = iota
	thisElement
	otherElement
)

func isElement(job *apiv1.Job) bool { return job.GetStatus().GetArrayJobId() != 0 }

// arrayIndex returns the index of an array element.
func arrayIndex(job *apiv1.Job) (uint32, bool) {
	set, err := indexes.Read(job.GetStatus().GetArrayIndexes())
	if !isElement(job) || err != nil || set.Count() != 1 {
		return 0, false
	}
	return set.First(), true
}

// OfOtherElement returns, for each entry, whether it lies in a directory that the elements of the job's array share, and is named after
// another element's index: D/run2/step-100 for element 1.
func OfOtherElement(job *apiv1.Job, entries []*apiv1.Checkpoint) []bool {
	others := make([]bool, len(entries))
	if !isElement(job) {
		return others
	}
	for i, g := range guessElements(job, locate(entries)) {
		others[i] = g.element == otherElement
	}
	return others
}

// ByElement is OfOtherElement for numberings that the entries confirm. It also returns which entries are named after the job itself.
func ByElement(job *apiv1.Job, entries []*apiv1.Checkpoint) (own, others []bool) {
	own, others = make([]bool, len(entries)), make([]bool, len(entries))
	if !isElement(job) {
		return own, others
	}
	for i, e := range elementsOf(job, entries, locate(entries)) {
		own[i], others[i] = e == thisElement, e == otherElement
	}
	return own, others
}

// IsSiblingsView reports whether an entry of one array element only records that it saw a checkpoint which is named after the owner, another
// element of the array. Such an entry does not keep the owner from removing the checkpoint.
func IsSiblingsView(c *apiv1.Checkpoint, viewer, owner *apiv1.Job) bool {
	index, ok := arrayIndex(owner)
	areSiblings := ok && viewer.GetStatus().GetArrayJobId() == owner.GetStatus().GetArrayJobId()
	if !areSiblings || (c.GetOrigin() != originUncertain && c.GetOrigin() != originForeign) {
		return false
	}
	labels := labelsOf(owner, locate([]*apiv1.Checkpoint{c})[0])
	return slices.ContainsFunc(labels, func(l label) bool { return l.number == index || l.number == owner.GetId() })
}

// MayBeShared returns, for each entry, whether the job and the paths alone suggest that another job saves there too: the job is an array
// element and the entry is not named after it, or the entry's declared directory has series in several directories. It is for an agent whose
// controllers do not tell jobs' checkpoints apart.
func MayBeShared(job *apiv1.Job, entries []*apiv1.Checkpoint) []bool {
	positions := locate(entries)
	elements := elementsOf(job, entries, positions)
	shared := make([]bool, len(entries))
	for i, c := range entries {
		declared, private := declaredAbove(job, c.GetPath())
		hasNeighbour := slices.ContainsFunc(positions, func(p position) bool {
			return p.numbered() && Within(p.root, declared) && p.directory() != positions[i].directory()
		})
		shared[i] = !private && elements[i] != thisElement && (isElement(job) || hasNeighbour)
	}
	return shared
}

// label is a number in the name of a series, and all the text before it.
type label struct {
	stem   string
	number uint32
}

// guess is what the names alone say about a series.
type guess struct {
	element element
	// isConfirmed is set if the numbers cannot be shifted against the elements, as run1 to run3 are against the indexes 0 to 7.
	isConfirmed bool
	// hasSiblings is set if other series differ from it in the number that was looked at.
	hasSiblings bool
}

// elementsOf tells which series belong to the job, if it is an array element. A guess counts if the names confirm it, here or on the agent,
// which sees all series, and if the times of the saves do not contradict it.
func elementsOf(job *apiv1.Job, entries []*apiv1.Checkpoint, positions []position) []element {
	guesses := guessElements(job, positions)
	claimed := map[string]bool{}
	for i, c := range entries {
		g := guesses[i]
		if isOwnByName(c) && (g.element == thisElement || !g.hasSiblings) {
			claimed[positions[i].series] = true
		}
	}
	elements := make([]element, len(entries))
	for i, c := range entries {
		switch {
		case claimed[positions[i].series]:
			elements[i] = thisElement
		case guesses[i].isConfirmed:
			elements[i] = guesses[i].element
		}
		savedWithoutJob := c.GetOrigin() == originForeign && !job.GetSpec().GetCheckpoint().GetAcceptOlder()
		savedByJob := originOf(c) == originOwn || c.GetOrigin() == originCommitted
		if (elements[i] == thisElement && savedWithoutJob) || (elements[i] == otherElement && savedByJob) {
			return make([]element, len(entries))
		}
	}
	return elements
}

// guessElements tells by their names which series belong to the job, if it is an array element. Numbers are taken for indexes or job ids if
// they follow the same text, and either the text names a run or there are several.
func guessElements(job *apiv1.Job, positions []position) []guess {
	guesses := make([]guess, len(positions))
	own, ok := arrayIndex(job)
	all, _, err := indexes.ParseArray(job.GetSpec().GetArray())
	if !ok || err != nil {
		return guesses
	}
	labels := make([][]label, len(positions))
	numbers := map[string][]uint32{}
	for i, p := range positions {
		labels[i] = labelsOf(job, p)
		for _, l := range labels[i] {
			if !slices.Contains(numbers[l.stem], l.number) {
				numbers[l.stem] = append(numbers[l.stem], l.number)
			}
		}
	}
	arrayID := job.GetStatus().GetArrayJobId()
	arrayPrefix := strconv.FormatUint(uint64(arrayID), 10) + "_"
	isStray := func(n uint32) bool { return !all.Contains(n) }
	for i := range positions {
		at := slices.IndexFunc(labels[i], func(l label) bool {
			isWholeArray := l.number == arrayID && isStray(l.number) // D/ARRAY_JOB_ID/INDEX
			return len(numbers[l.stem]) > 1 || (numbersRuns(l.stem) && !isWholeArray) || strings.HasSuffix(l.stem, arrayPrefix)
		})
		if at < 0 {
			continue
		}
		l := labels[i][at]
		seen := numbers[l.stem]
		guesses[i].hasSiblings = len(seen) > 1
		switch {
		case !slices.ContainsFunc(seen, isStray):
			guesses[i].element = elementNumbered(l.number, own)
			guesses[i].isConfirmed = slices.Contains(seen, all.First()) || strings.HasSuffix(l.stem, arrayPrefix)
		case numbersRuns(l.stem) && areJobIDs(job, seen, isStray):
			guesses[i].element, guesses[i].isConfirmed = elementNumbered(l.number, job.GetId()), true
		}
	}
	return guesses
}

func elementNumbered(number, own uint32) element {
	if number == own {
		return thisElement
	}
	return otherElement
}

// areJobIDs reports whether numbers that are not all indexes are job ids, the element's own among them. Small ids may as well be indexes
// shifted by one; then both readings must agree.
func areJobIDs(job *apiv1.Job, numbers []uint32, isStray func(uint32) bool) bool {
	index, _ := arrayIndex(job)
	for _, shift := range []int64{-1, 1} {
		isNoIndex := func(n uint32) bool { return isStray(uint32(int64(n) - shift)) }
		if !slices.ContainsFunc(numbers, isNoIndex) && int64(index)+shift != int64(job.GetId()) {
			return false
		}
	}
	return slices.Contains(numbers, job.GetId())
}

// lateOrigin returns the origin of a checkpoint that an array element finds only in a later attempt. The sibling that wrote it may have left
// the controllers' state by then, so the absence of other jobs proves nothing.
func (w Writer) lateOrigin(c *apiv1.Checkpoint, saved time.Time) apiv1.CheckpointOrigin {
	index, ok := arrayIndex(w.Job)
	declared, private := declaredAbove(w.Job, c.GetPath())
	if !ok || declared == "" || private || len(w.Attempts) == 0 || startedBy(w.Attempts[len(w.Attempts)-1], saved) {
		return originOwn
	}
	if !w.ranAt(saved, lateSave) {
		return originForeign
	}
	labels := labelsOf(w.Job, locate([]*apiv1.Checkpoint{c})[0])
	if slices.ContainsFunc(labels, func(l label) bool { return numbersRuns(l.stem) && l.number != index && l.number != w.Job.GetId() }) {
		return originUncertain
	}
	return originOwn
}

// mayContinue reports whether an array element may take up a series that is not named after it and that it did not write: the series lies in
// the element's private directory, or directly in the declared one and without the number of a run.
func mayContinue(job *apiv1.Job, p position) bool {
	declared, private := declaredAbove(job, p.root)
	namesRun := slices.ContainsFunc(labelsOf(job, p), func(l label) bool { return numbersRuns(l.stem) })
	return private || (p.directory() == declared && !namesRun)
}

// labelsOf returns the numbers in the part of a series' name that the elements choose: below a declared directory that they share.
func labelsOf(job *apiv1.Job, p position) []label {
	declared, private := declaredAbove(job, p.root)
	if declared == "" || private {
		return nil
	}
	name := p.series
	if step := strings.Index(name, stepMark); step >= 0 && path.Dir(name[:step+1]) != path.Dir(name) {
		name = name[:step] // numbers below the step's directory count parts
	}
	arrayID := strconv.FormatUint(uint64(job.GetStatus().GetArrayJobId()), 10)
	var labels []label
	for _, at := range digits.FindAllStringIndex(name, -1) {
		stem, text, rest := name[:at[0]], name[at[0]:at[1]], name[at[1]:]
		isDecimal := strings.HasSuffix(stem, ".") || beginsWithDigitAfter(rest, ".") || beginsWithDigitAfter(rest, "e-") || strings.HasSuffix(stem, "e-")
		isArrayID := text == arrayID && beginsWithDigitAfter(rest, "_")
		number, err := strconv.ParseUint(text, 10, 32)
		if err == nil && at[0] > len(declared) && !isDecimal && !isArrayID && !countsWithinRun(stem) && !numbersProcesses(job, stem) {
			labels = append(labels, label{stem: stem, number: uint32(number)})
		}
	}
	return labels
}

func beginsWithDigitAfter(text, prefix string) bool {
	rest, ok := strings.CutPrefix(text, prefix)
	return ok && rest != "" && rest[0] >= '0' && rest[0] <= '9'
}

// countsWithinRun reports whether frameworks number such names by themselves, in the order in which they come.
func countsWithinRun(stem string) bool {
	return slices.ContainsFunc([]string{"version_", "-v", "replica-"}, func(s string) bool { return strings.HasSuffix(stem, s) })
}

// numbersProcesses reports whether the number after "rank" may be a process's. Processes are counted from 0, so in an array without that
// index their numbers cannot pass for the indexes, and a sweep over the ranks of an adapter is recognized.
func numbersProcesses(job *apiv1.Job, stem string) bool {
	before, isRank := strings.CutSuffix(strings.TrimRight(stem, "_-"), "rank")
	if !isRank || strings.HasSuffix(strings.TrimRight(before, "_-"), "lora") {
		return false
	}
	all, _, err := indexes.ParseArray(job.GetSpec().GetArray())
	return err != nil || all.Contains(0)
}
