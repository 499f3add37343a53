//go:build integration

package scripts

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// This file has the rules that hold under --auto-resume, whatever --requeue does.

// expectation says what the rules may ask of a run.
type expectation struct {
	// right has the results of the undisturbed run with --requeue.
	right map[string]string
	// sound are the trainings that are meant to end well.
	sound []string
	// isBlind is set if nothing shows the run's fault, or if its user has told Muster not to act on it.
	isBlind bool
	// tried is a training that may resume from NaN once, because only its losses can then show that the save has diverged.
	tried string
	// mayDropTrial is set if the script goes on without a trial that is killed.
	mayDropTrial bool
	// stuck is a trial whose diverged save Muster may not move. It is killed when it resumes, so that the others can run.
	stuck string
	// doubted is a training that may go back, because it has ended within one reading of the log before another's NaN.
	doubted string
}

func (s *script) expect(right map[string]string, f fault, policy string) expectation {
	e := expectation{right: right, sound: s.soundTrainings, mayDropTrial: s.has("trials may fail") || s.has("sweep") && !s.has("set -e")}
	// Such a script takes its run for finished once it has got past the crash, so its last job has nothing to judge.
	ignoresCrashes := s.has("chain in advance") && (!s.has("set -e") || s.has("trials may fail"))
	switch f.kind {
	case "nan":
		e.isBlind = s.hidesNaN || strings.Contains(policy, nansOnlyWarn)
		if s.hidesSaveAfter(f) {
			e.tried = f.training
		}
		if s.has("sweep") && s.has("no directory") && !s.has("no srun") {
			e.stuck = f.training
		}
		if i := slices.Index(s.soundTrainings, f.training); i > 0 && f.step < 10 && s.has("no srun") && !s.has("trainer") {
			e.doubted = s.soundTrainings[i-1]
		}
	case "inherited-nan": // Only the weights can show what an unprotected job has saved.
		e.isBlind = !s.has("trainer")
		if !s.has("from-job") { // Nothing says beforehand that the program will load another job's save.
			e.tried = f.training
		}
	case "torn-save": // The program is killed without a word, and only the script gets its exit code.
		e.isBlind = ignoresCrashes || s.has("no srun")
	case "crash": // To Muster it looks like a trial that the script does without.
		e.isBlind = ignoresCrashes || s.has("no srun") && f.training != s.lastTraining
		// Only a traceback is left of it, which may be the neighbour's.
		mayExitWithZero := !s.has("set -e") || s.has("trials may fail")
		e.isBlind = e.isBlind || s.has("no srun") && mayExitWithZero && s.neighbour != ""
	}
	return e
}

// hidesSaveAfter reports whether a NaN is followed by a training's only save, and Muster cannot know that this has diverged.
func (s *script) hidesSaveAfter(f fault) bool {
	isFirstSave := f.step < 10
	// The attempt is killed before Muster has found where it saves. Beside local checkpoints it does not search.
	// Nor can it know what the next job of a chain will load.
	if s.has("no directory") && (isFirstSave || s.has("local checkpoints") || s.has("chain")) {
		return true
	}
	// Without weights or a comparable step, only the times are left. A log is read every two seconds, so a save from the
	// next three may have preceded the last good loss.
	isClose := f.step%10 >= 6
	return isClose && !s.has("trainer") && (s.has("overwritten") || s.has("two counters") && isFirstSave)
}

// hasUploadedNaN reports whether a training has put a diverged save into its bucket, where Muster can neither see nor move it.
func (o outcome) hasUploadedNaN(training string) bool {
	return regexp.MustCompile(`(?m)^saved ` + training + ` \d+ bucket/\S+ nan$`).MatchString(o.record)
}

// findViolations says which rules a run with --auto-resume has broken.
func findViolations(o outcome, e expectation) []string {
	violations := slices.DeleteFunc(slices.Clone(o.harms), func(harm string) bool {
		return strings.HasPrefix(harm, e.doubted+" resumed from step")
	})
	if e.isBlind {
		return violations
	}
	isStuck := func(training string) bool { return training == e.stuck || o.hasUploadedNaN(training) }
	for _, training := range o.resumedNaN {
		if training == e.tried {
			e.tried = ""
		} else if slices.Contains(e.sound, training) && !isStuck(training) {
			violations = append(violations, training+" resumed from a save with NaN")
		}
	}
	if !o.hasSucceeded {
		return violations
	}
	for _, name := range slices.Sorted(maps.Keys(e.right)) {
		training, _, _ := strings.Cut(name, "/")
		got := o.results[name]
		// No restart can help such a trial, so it is killed like one that always diverges. A wrong result is never excused.
		isDropped := got == "" && e.mayDropTrial && isStuck(training)
		if got != e.right[name] && slices.Contains(e.sound, training) && !isDropped {
			violations = append(violations, fmt.Sprintf("it counts as a success, although the result %s is %q instead of %s", name, got, e.right[name]))
		}
	}
	return violations
}

// findMisreading judges the output of an evaluation that has completed.
func findMisreading(output string) []string {
	var read, told int
	if n, _ := fmt.Sscanf(output, "read %d told %d", &read, &told); n < 2 || told != read {
		return []string{fmt.Sprintf("an evaluation has completed with %q", output)}
	}
	return nil
}
