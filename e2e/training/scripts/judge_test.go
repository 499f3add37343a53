//go:build integration

package scripts

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

const nan = "nan"

// A run is restless if it exhausts the test's patience.
const held, restless = "held", "restless"

// outcome is what the program's record and its files say of one run of a script.
type outcome struct {
	record string
	// starts counts the starts of the script, in all its jobs.
	starts int
	// launches counts those of the program, which a role's restart repeats without the script.
	launches int
	// hasFinished is set if the script has reached its end, and its last job has ended as the script intends.
	hasFinished bool
	// hasSucceeded is set if its last job has completed, or an afterok successor has run.
	hasSucceeded bool
	// end is the state of its last job, or else held or restless.
	end string
	// isFollowed is set if an afterany successor has run.
	isFollowed bool
	// results has the final weights and the scores, by their names.
	results map[string]string
	// harms says which sound files were lost or misdirected.
	harms []string
	// resumedNaN lists the trainings that have loaded a save with NaN.
	resumedNaN []string
	// traces are the names of all files, and the lines of the output without their numbers.
	traces []string
}

// entry is a line of the record.
type entry struct {
	event, training string
	step            int
	path, content   string
}

// terms are what a job has declared about its saves.
type terms struct {
	// kept is the number of saves in its retention, or 0.
	kept int
	// areStages is set if each training may build on those that began before it.
	areStages bool
	// hasOnlyTimes is set if neither steps nor weights tell whether a save precedes a NaN. One within closeSteps may be set aside.
	hasOnlyTimes bool
}

const closeSteps = 10

// readOutcome reads the directory of a run by one of its records.
func readOutcome(dir fs.FS, recordName string, isOver bool, declared terms) outcome {
	record, _ := fs.ReadFile(dir, recordName) // It is missing if the script never started.
	o := outcome{record: string(record), results: map[string]string{}, traces: readTraces(dir)}
	sound := map[string]entry{} // The files that the program has left in place, by their paths.
	hasDiverged, isDoubted := map[string]bool{}, map[entry]bool{}
	highest := map[string]int{}  // The highest step of which a training has had a sound save.
	atStart := map[string]int{}  // The same at a start of the script. The program may have torn its only save by then.
	isStale := map[string]bool{} // The stages that follow an unfinished one. Their saves are not sound.
	var order []string           // The trainings, by their first starts.
	isUnfinished := func(training string) bool { return cmp.Or(o.results[training+"/model"], nan) == nan }
	var rollback entry // The rollback that the next start must follow.
	for line := range strings.Lines(o.record) {
		var e entry
		_, _ = fmt.Sscan(line, &e.event, &e.training, &e.step, &e.path, &e.content) // The script's lines have only the event.
		switch e.event {
		case "began":
			o.starts++
			for _, save := range sound {
				atStart[save.training] = max(atStart[save.training], save.step)
			}
			highest = maps.Clone(atStart)
		case "ended":
			o.hasFinished = isOver
		case "result":
			o.results[e.training+"/"+e.path] = e.content
		case "saved", "pointed":
			if e.content != nan && !isStale[e.training] {
				sound[e.path] = e
				highest[e.training] = max(highest[e.training], e.step)
			}
		case "has":
			if e.step < highest[e.training] {
				o.harms = append(o.harms, fmt.Sprintf("%s has lost its step %d", e.training, highest[e.training]))
			}
		case "rolled-back":
			rollback = e
			maps.DeleteFunc(sound, func(_ string, save entry) bool { return save.step > e.step })
		case "removed":
			delete(sound, e.path)
		case "diverged":
			hasDiverged[e.training] = true
			for _, save := range sound {
				isDoubted[save] = isDoubted[save] || declared.hasOnlyTimes && save.training == e.training && e.step-save.step < closeSteps
			}
		case "overlapped":
			o.harms = append(o.harms, e.training+" ran twice at once")
		case "resumed":
			o.launches++
			if !slices.Contains(order, e.training) {
				order = append(order, e.training)
			}
			followsUnfinished := slices.ContainsFunc(order[:slices.Index(order, e.training)], isUnfinished)
			isStale[e.training] = declared.areStages && followsUnfinished || isStale[e.training] && e.step > 0
			if e.content == nan && e.step > 0 {
				o.resumedNaN = append(o.resumedNaN, e.training)
			}
			if rollback.step > 0 && e.step != rollback.step {
				o.harms = append(o.harms, fmt.Sprintf("%s resumed from step %d after a rollback to %d", e.training, e.step, rollback.step))
			}
			rollback = entry{}
			// The last save before a NaN may be doubted.
			if skipped := countLaterSaves(sound, e); skipped > 1 || skipped == 1 && !hasDiverged[e.training] {
				o.harms = append(o.harms, fmt.Sprintf("%s resumed from step %d, although a later save was sound", e.training, e.step))
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(sound)) {
		e := sound[path]
		mayBePruned := e.event == "saved" && declared.kept > 0 && countLaterSaves(sound, e) >= declared.kept
		if !mayBePruned && !isDoubted[e] && !holds(dir, e) {
			o.harms = append(o.harms, fmt.Sprintf("%s no longer has step %d", path, e.step))
		}
	}
	return o
}

// countLaterSaves counts the later steps of which an entry's training has a sound save.
func countLaterSaves(sound map[string]entry, e entry) int {
	steps := map[int]bool{}
	for _, other := range sound {
		if other.event == "saved" && other.training == e.training && other.step > e.step {
			steps[other.step] = true
		}
	}
	return len(steps)
}

// holds reports whether a save, a link or a pointer still gives what the program has written.
func holds(dir fs.FS, e entry) bool {
	data, err := fs.ReadFile(dir, e.path)
	if err != nil {
		data, _ = fs.ReadFile(dir, path.Join(e.path, "trainer_state.json")) // A missing file holds nothing.
	}
	return bytes.Contains(data, []byte(e.content))
}

// varying matches numbers, names of jobs, the text that depends on timing, and what --checkpoint-dir adds to the announcement of any restart.
var varying = regexp.MustCompile(`--role=\S+|\d+|srun: (Job \d+ step creation|Step created).*\n|Terminated\n|\+ sleep 600\n` +
	`|; it (resumes from|requeued itself soon) .*`)

func readTraces(dir fs.FS) []string {
	var traces []string
	_ = fs.WalkDir(dir, ".", func(path string, _ fs.DirEntry, _ error) error { // It returns only this function's errors.
		if !strings.HasPrefix(path, "backup/neighbour") { // The copy depends on how far the neighbour has got.
			traces = append(traces, "the file "+path)
		}
		return nil
	})
	output, _ := fs.ReadFile(dir, "output") // It is missing if the script never started.
	for line := range strings.Lines(varying.ReplaceAllString(string(output), "")) {
		traces = append(traces, "the line "+strings.TrimSpace(line))
	}
	slices.Sort(traces)
	return slices.Compact(traces)
}

// findWorse says in which ways a run with --auto-resume is worse than the same run with --requeue. right has the results of
// the undisturbed run with --requeue.
func findWorse(auto, plain outcome, right map[string]string) []string {
	var worse []string
	for _, name := range slices.Sorted(maps.Keys(right)) {
		got, other, want := auto.results[name], plain.results[name], right[name]
		model := path.Join(path.Dir(name), "model")
		isSpoiled := plain.results[model] == nan && right[model] != nan // It is better to stop than to train on with NaN.
		switch isOtherWrong := other != "" && other != want; {
		case got == want || isOtherWrong:
		case got != "":
			worse = append(worse, fmt.Sprintf("the result %s is %s instead of %s", name, got, want))
		case other == want && want != nan && !isSpoiled:
			worse = append(worse, fmt.Sprintf("the result %s is missing", name))
		}
	}
	// It is better to stop than to finish with a wrong result.
	if !plain.hasFinished || !maps.Equal(plain.results, right) {
		return worse
	}
	if !auto.hasFinished {
		worse = append(worse, "it has stopped, although it finishes with --requeue")
	}
	if plain.isFollowed && !auto.isFollowed {
		worse = append(worse, "its afterany successor has not run")
	}
	return worse
}

// findChanges says how the verdict on a reworded script differs. How far a stopped script has got depends on timing, and
// how often it was tried on the nodes that were free.
func findChanges(reworded, original outcome) []string {
	var changes []string
	if reworded.end != original.end {
		changes = append(changes, fmt.Sprintf("it ends as %s instead of %s", reworded.end, original.end))
	}
	if reworded.starts != original.starts && original.end != held && original.end != restless {
		changes = append(changes, fmt.Sprintf("it starts %d times instead of %d", reworded.starts, original.starts))
	}
	if original.hasFinished && !maps.Equal(reworded.results, original.results) {
		changes = append(changes, fmt.Sprintf("its results are %v instead of %v", reworded.results, original.results))
	}
	return changes
}

// findDifferences says how a run that Muster only observes differs from one with --requeue.
func findDifferences(observed, plain outcome) []string {
	differences := without(observed.harms, plain.harms)
	// Trainings that overlap write their lines in any order.
	if !slices.Equal(slices.Sorted(strings.Lines(observed.record)), slices.Sorted(strings.Lines(plain.record))) || observed.hasFinished != plain.hasFinished {
		differences = append(differences, "its record or its end differs")
	}
	for _, trace := range without(observed.traces, plain.traces) {
		differences = append(differences, "it has "+trace)
	}
	for _, trace := range without(plain.traces, observed.traces) {
		differences = append(differences, "it lacks "+trace)
	}
	return differences
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(others, s) })
}
