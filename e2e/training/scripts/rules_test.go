//go:build integration

package scripts

import (
	"fmt"
	"maps"
	"path"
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
	// excuse says why the run may succeed with a wrong result, if it may.
	excuse string
	// mustStop is set if a training always crashes, and no declaration lets the job complete without it.
	mustStop bool
	// tried is a training that may resume from NaN once, because only its losses can then show that the save has diverged.
	tried string
	// mayDropTrial is set if the script goes on without a trial that is killed.
	mayDropTrial bool
	// stuck is a trial whose diverged save Muster may not move. It is killed when it resumes, so that the others can run.
	stuck string
	// mayTryOlder is set if a training keeps crashing, and no step shows that it has loaded its newest save.
	mayTryOlder bool
	// overwritesOtherJob is set if the program begins anew over an earlier job's save, in a directory that neither has declared.
	overwritesOtherJob bool
}

// These are the only excuses for a false success. None excuses a lost save.
const (
	untrainedExcuse = "the process had not provably trained"
	hiddenExcuse    = "exits cannot be observed"
	toldExcuse      = "the user has told Muster not to act"
	nanExcuse       = "nothing shows the NaN"
)

const falseSuccess = "it counts as a success"

func (s *script) expect(right map[string]string, f fault, policy string) expectation {
	outlivesTrial := s.has("trials may fail") || !s.has("set -e")
	e := expectation{right: right, sound: s.soundTrainings, excuse: s.findExcuse(f, policy), mayDropTrial: s.isDeclaredSweep() && outlivesTrial}
	e.mustStop = s.has("undeclared") && s.has("oversized trial") && !s.hidesDeaths()
	e.mayTryOlder = s.logFormat == unrecognisedFormat && (s.has("oversized trial") || f.kind == "lasting-crash")
	e.overwritesOtherJob = f.kind == "resubmit" && s.has("ignores its saves") && s.has("no directory")
	switch f.kind {
	case "nan":
		if s.hidesSaveAfter(f) {
			e.tried = f.training
		}
		if s.has("sweep") && s.has("no directory") && !s.has("no srun") {
			e.stuck = f.training
		}
	case "inherited-nan":
		if !s.has("from-job") { // Nothing says beforehand that the program will load another job's save.
			e.tried = f.training
		}
	case "lasting-crash":
		if s.isDeclaredSweep() { // The trial is given up.
			e.right = maps.Clone(right)
			maps.DeleteFunc(e.right, func(name, _ string) bool { return path.Dir(name) == f.training })
		}
	}
	return e
}

func (s *script) findExcuse(f fault, policy string) string {
	isDeath := slices.Contains([]string{"crash", "lasting-crash", "sigkill", "torn-save"}, f.kind)
	switch {
	case isDeath && f.step <= 10 && s.logFormat == unrecognisedFormat: // The first save is complete after step 10.
		return untrainedExcuse
	case s.losesOversizedTrial(f):
		return untrainedExcuse
	case isDeath && s.hidesDeaths():
		return hiddenExcuse
	case f.kind == "nan" && strings.Contains(policy, "nan-loss: warn"), strings.Contains(policy, "failed-step: warn"):
		return toldExcuse
	case f.kind == "nan" && s.hidesNaN:
		return nanExcuse
	case f.kind == "inherited-nan" && !s.has("trainer"): // Only the weights can show what an unprotected job has saved.
		return nanExcuse
	}
	return ""
}

// losesOversizedTrial reports whether a later job meets that trial, which then crashes without a step or a save that shows.
func (s *script) losesOversizedTrial(f fault) bool {
	return s.has("oversized trial") && s.logFormat == unrecognisedFormat && (s.isChain() || f.kind == "resubmit")
}

// hidesDeaths reports whether neither an exit status nor a stated total shows that the program has died.
func (s *script) hidesDeaths() bool { return s.has("hidden exits") && !s.statesTotal() }

// mayRestartUndisturbed reports whether something fails or waits idly even without the fault. A program that stops halfway for
// its script to go on has failed by its exit code.
func (s *script) mayRestartUndisturbed() bool {
	return s.hasAny("waits", "diverging trial", "oversized trial", "fits only when smaller", "quality gate") ||
		slices.Contains(s.flags, "--splitting")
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
		return e.mayTryOlder && strings.Contains(harm, " resumed from step 10,") || e.overwritesOtherJob && strings.Contains(harm, " has lost ")
	})
	if e.excuse != "" {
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
	if e.mustStop {
		violations = append(violations, falseSuccess+", although a training always crashes")
	}
	for _, name := range slices.Sorted(maps.Keys(e.right)) {
		training, _, _ := strings.Cut(name, "/")
		got := o.results[name]
		// No restart can help such a trial, so it is killed like one that always diverges. A wrong result is never excused.
		isDropped := got == "" && e.mayDropTrial && isStuck(training)
		if got != e.right[name] && slices.Contains(e.sound, training) && !isDropped {
			violations = append(violations, fmt.Sprintf("%s, although the result %s is %q instead of %s", falseSuccess, name, got, e.right[name]))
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
