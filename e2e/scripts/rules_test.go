//go:build integration

package scripts

import (
	"fmt"
	"maps"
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
}

func (s *script) expect(right map[string]string, f fault, policy string) expectation {
	e := expectation{right: right, sound: s.soundTrainings}
	// Such a script takes its run for finished once it has got past the crash, so its last job has nothing to judge.
	ignoresCrashes := s.has("chain in advance") && (!s.has("set -e") || s.has("trials may fail"))
	switch f.kind {
	case "nan":
		e.isBlind = s.hidesNaN || strings.Contains(policy, nansOnlyWarn)
	case "inherited-nan": // Only the weights can show what an unprotected job has saved.
		e.isBlind = !s.has("trainer")
	case "torn-save": // The program is killed without a word, and only the script gets its exit code.
		e.isBlind = ignoresCrashes || s.has("no srun")
	case "crash": // To Muster it looks like a trial that the script does without.
		e.isBlind = ignoresCrashes || s.has("no srun") && f.training != s.lastTraining
	}
	return e
}

// findViolations says which rules a run with --auto-resume has broken.
func findViolations(o outcome, e expectation) []string {
	violations := slices.Clone(o.harms)
	if e.isBlind {
		return violations
	}
	for _, training := range o.resumedNaN {
		if slices.Contains(e.sound, training) {
			violations = append(violations, training+" resumed from a save with NaN")
		}
	}
	if !o.hasSucceeded {
		return violations
	}
	for _, name := range slices.Sorted(maps.Keys(e.right)) {
		training, _, _ := strings.Cut(name, "/")
		if got := o.results[name]; got != e.right[name] && slices.Contains(e.sound, training) {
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
