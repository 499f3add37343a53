package released

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file tells a script with one training from one that may have more. Before the first trial of a sweep has ended, only the
// script's text shows that.

// maxScriptBytes bounds the work of Apply.
const maxScriptBytes = 64 << 10

var (
	commentLine = lazyregexp.New(`(?m)^\s*#.*$`)
	word        = lazyregexp.New(`\w+`)
	function    = lazyregexp.New(`(?m)^\s*(?:function\s+(\w+)|(\w+)\s*\(\))`)
	// valueLoop is a loop over values, up to its first end.
	valueLoop = lazyregexp.New(`(?ms)(?:^|[;&|({])\s*(?:for\b|while\b[^\n;]*\bread\b).*?\bdone\b`)
	valueList = lazyregexp.New(`\bfor\s+\w+\s+in\s+([^;\n]*)`)
	// listVariable is a use of a variable or an array, and listAssignment gives one several values.
	listVariable   = lazyregexp.New(`^"?\$\{?(\w+)`)
	listAssignment = lazyregexp.New(`\b(\w+)=(?:\(([^)]*)\)|"([^"]*)")`)
	otherBranch    = lazyregexp.New(`\b(?:else|elif)\b|;;`)
	// pythonRun is the start of a Python program, with its file and the rest of its command line.
	pythonRun = lazyregexp.New(`\b(?:python|torchrun|deepspeed|accelerate)(?:\\\n|.)*?(\S+\.py)\b((?:\\\n|.)*)`)
)

// script is the text of a batch script without its comments.
type script string

func readScript(v *state.View, job uint32) script {
	data := v.Blob(v.Job(job).Spec.ScriptBlob).GetData()
	return script(commentLine.ReplaceAll(data[:min(len(data), maxScriptBytes)], nil))
}

// listLaunchers returns the words by which the script may start a training.
func (s script) listLaunchers() []string {
	launchers := []string{"srun", "python", "python3", "torchrun", "bash", "sh"}
	for _, definition := range function.FindAllStringSubmatch(string(s), maxSteps) {
		launchers = append(launchers, definition[1]+definition[2])
	}
	return launchers
}

// listSweeps returns the loops that may start a training for each of their values. One that breaks off only retries.
func (s script) listSweeps() []string {
	launchers := s.listLaunchers()
	return slices.DeleteFunc(valueLoop.FindAllString(string(s), -1), func(loop string) bool {
		words := word.FindAllString(loop, -1)
		launches := slices.ContainsFunc(words, func(w string) bool { return slices.Contains(launchers, w) })
		return !launches || slices.Contains(words, "break")
	})
}

func (s script) hasSweep() bool { return len(s.listSweeps()) > 0 }

// listTrials returns the values of each sweep that lists them, as "for lr in 1e-3 3e-4" does.
func (s script) listTrials() (sweeps [][]string) {
	for _, loop := range s.listSweeps() {
		list := valueList.FindStringSubmatch(loop)
		if list == nil {
			continue
		}
		if values := s.expand(list[1]); len(values) > 1 && !slices.ContainsFunc(values, namesStage) {
			sweeps = append(sweeps, values)
		}
	}
	return sweeps
}

// expand returns the values of a loop's list, which may be a variable that the script sets.
func (s script) expand(list string) []string {
	if use := listVariable.FindStringSubmatch(list); use != nil {
		for _, assignment := range listAssignment.FindAllStringSubmatch(string(s), -1) {
			if assignment[1] == use[1] {
				list = assignment[2] + assignment[3]
			}
		}
	}
	return strings.FieldsFunc(list, func(r rune) bool { return strings.ContainsRune(" \t\n\"'", r) })
}

// endsWithLaterStage reports whether the script's last Python program is one that it has run before, and is not allowed to fail.
func (s script) endsWithLaterStage() bool {
	branches := otherBranch.Split(string(s), -1) // Two branches of an "if" are one stage.
	runs := pythonRun.FindAllStringSubmatch(branches[len(branches)-1], -1)
	if len(runs) < 2 {
		return false
	}
	last := runs[len(runs)-1]
	hasRunBefore := slices.ContainsFunc(runs[:len(runs)-1], func(run []string) bool { return run[1] == last[1] })
	return hasRunBefore && !strings.Contains(last[2], "||")
}

// listValuesBeside returns the values of a sweep of which a command has one; nil if there is none.
func (s script) listValuesBeside(c command) []string {
	for _, values := range s.listTrials() {
		if c.hasOneOf(values) {
			return values
		}
	}
	return nil
}

// countSavedValues counts the values after which the directory of a save is named.
func countSavedValues(values []string, saves []*apiv1.Checkpoint) (count int) {
	for _, value := range values[:min(len(values), maxSteps)] {
		if slices.ContainsFunc(saves, func(c *apiv1.Checkpoint) bool { return strings.Contains(path.Base(path.Dir(c.Path)), value) }) {
			count++
		}
	}
	return count
}

func (c command) hasOneOf(values []string) bool {
	return slices.ContainsFunc(c, func(w string) bool { return slices.Contains(values, w) || slices.Contains(values, path.Base(w)) })
}

// MayRunSeveral reports whether a job may run more than one training.
func MayRunSeveral(v *state.View, job uint32) bool {
	s, launches := readScript(v, job), 0
	launchers := s.listLaunchers()
	for line := range strings.FieldsFuncSeq(string(s), func(r rune) bool { return strings.ContainsRune("\n;&", r) }) {
		if slices.ContainsFunc(word.FindAllString(line, -1), func(w string) bool { return slices.Contains(launchers, w) }) {
			launches++
		}
	}
	return launches > 1 || s.hasSweep()
}

// HasSweep reports whether a job's script has a loop over trials.
func HasSweep(v *state.View, job uint32) bool { return readScript(v, job).hasSweep() }

// MayBeTrial reports whether an srun of a sweep has written a save, so that the script would go on to other trials without it.
func MayBeTrial(v *state.View, c *apiv1.Checkpoint) bool {
	writer, _ := writerOf(v, c.JobId, checkpoint.Point(c))
	return writer != nil && scripts.IsScript(v.Job(c.JobId).Spec) && readScript(v, c.JobId).hasSweep()
}

// WasSavingAtItsEnd reports whether an attempt's last training is an srun that had saved, and has not completed.
func WasSavingAtItsEnd(v *state.View, a *apiv1.Attempt) bool {
	for _, s := range slices.Backward(stepsOf(v, a)) {
		if s.hasTrained {
			return len(s.saves) > 0 && !s.hasCompleted()
		}
	}
	return false
}
