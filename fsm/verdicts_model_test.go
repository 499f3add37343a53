package fsm

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file generates scripts, and plays what their processes would show. The model knows which weights are right.

var modelledScripts = flag.Int("scripts", 300, "the number of scripts that TestModelledScripts generates")

const modelledSteps = 40

// modelledFault ends a training at a step; step 0 is its start.
type modelledFault struct {
	training int
	step     uint64
	end      string
	isAlways bool
}

// modelledScript is what a seed chooses.
type modelledScript struct {
	trainings int
	// total is what the logs state; it may be 0, or more than the programs train.
	total                                         uint64
	isSweep, usesSrun, hidesSteps, hasDirPerStart bool
	retries, stopsAtError, hasMarker, hasProbe    bool
	faults                                        []modelledFault
}

func chooseModelledScript(seed uint64) modelledScript {
	r := rand.New(rand.NewPCG(seed, 0))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	s := modelledScript{
		trainings: 1 + r.IntN(3), total: []uint64{0, modelledSteps, 2 * modelledSteps}[r.IntN(3)],
		isSweep: oneIn(3), usesSrun: oneIn(2), hidesSteps: oneIn(5), hasDirPerStart: oneIn(4),
		retries: oneIn(4), stopsAtError: oneIn(4), hasMarker: oneIn(5), hasProbe: oneIn(4),
	}
	for range r.IntN(3) {
		f := modelledFault{training: r.IntN(s.trainings), step: r.Uint64N(modelledSteps), end: []string{"crashed", "killed", "runs"}[r.IntN(3)]}
		if f.isAlways = f.end != "runs" && oneIn(5); oneIn(6) {
			f.step = 0
		}
		s.faults = append(s.faults, f)
	}
	return s
}

// modelledSave is stale if its training began on an unfinished or stale stage.
type modelledSave struct {
	training int
	step     uint64
	isStale  bool
}

// modelledRun is the files of a script, and the faults that are still to come.
type modelledRun struct {
	modelledScript
	saves    map[string]modelledSave
	launches int
	hasEnded bool
	// hasUnprovenCrash is set once a process has crashed that had shown neither a step nor a save.
	hasUnprovenCrash bool
}

func (m *modelledRun) findNewest(training int) (newest modelledSave) {
	for _, save := range m.saves {
		if save.training == training && (save.step > newest.step || save.step == newest.step && save.isStale) {
			newest = save
		}
	}
	return newest
}

func (m *modelledRun) isRight(training int) bool {
	newest := m.findNewest(training)
	return newest.step == modelledSteps && !newest.isStale
}

// launch returns a process as judgedRun.play takes it, and how it has ended.
func (m *modelledRun) launch(training int) (process, end string) {
	from, last, end := m.findNewest(training), uint64(modelledSteps), "ok"
	for earlier := range training {
		from.isStale = from.isStale || from.step == 0 && !m.isSweep && !m.isRight(earlier)
	}
	due := -1
	for i, f := range m.faults {
		if f.training == training && (f.step == 0 || f.step > from.step) && f.step < last {
			due, last, end = i, f.step, f.end
		}
	}
	if due >= 0 && !m.faults[due].isAlways {
		m.faults = slices.Delete(m.faults, due, due+1)
	}
	directory := fmt.Sprint("t", training)
	if m.launches++; m.hasDirPerStart {
		directory += fmt.Sprint("/run-", m.launches)
	}
	for step := from.step + 10; step <= last; step += 10 {
		m.saves[fmt.Sprint(directory, "/step-", step)] = modelledSave{training, step, from.isStale}
	}
	hasShown := last > from.step && (!m.hidesSteps || last >= from.step+10)
	if m.hasUnprovenCrash = m.hasUnprovenCrash || !hasShown && end != "ok" && end != "runs"; last <= from.step {
		return "- 0-0 " + end, end
	}
	return fmt.Sprintf("%s %d-%d/%d %s", directory, from.step+1, last, m.total, end), end
}

// runScript returns an attempt as judgedRun.playAttempt takes it.
func (m *modelledRun) runScript() (events []string) {
	if m.hasProbe {
		events = append(events, "a printed error")
	}
	if m.hasMarker && m.hasEnded {
		return events
	}
	for training := range m.trainings {
		process, end := m.launch(training)
		if events = append(events, process); m.retries && end != "ok" && end != "runs" {
			process, end = m.launch(training)
			events = append(events, process)
		}
		if end == "runs" {
			return append(events, "node dies")
		} else if end != "ok" && m.stopsAtError {
			return append(events, "exit 1")
		}
	}
	m.hasEnded = true
	return events
}

// playModelledScript returns what is wrong, if anything is.
func playModelledScript(t *testing.T, script modelledScript) (story []string, fault string) {
	relation := apiv1.Trainings_TRAININGS_STAGES
	if script.isSweep {
		relation = apiv1.Trainings_TRAININGS_INDEPENDENT
	}
	s, m := startJudged(t, relation, script.usesSrun), &modelledRun{modelledScript: script, saves: map[string]modelledSave{}}
	s.hidesSteps, m.faults = script.hidesSteps, slices.Clone(script.faults)
	for {
		events := strings.Join(m.runScript(), ", ")
		s.playAttempt(events)
		story = append(story, fmt.Sprintf("%s: %s by %q", events, s.outcome(), s.attempt().Verdict.GetRule()))
		for _, c := range s.check().Ledger(s.job) {
			path := strings.TrimPrefix(c.Path, "/out/")
			if save, exists := m.saves[path]; exists && c.Skipped && c.AsidePath == "" {
				if delete(m.saves, path); !save.isStale && strings.Contains(c.SkipMessage, "stage") {
					return story, "the sound save " + path + " is set aside"
				}
			}
		}
		if s.outcome() != "PENDING" || len(story) == 8 {
			break
		}
		if s.beginAfterMoves(); s.outcome() != "RUNNING" {
			break
		}
	}
	return story, m.findFault(script, s.outcome(), len(story))
}

func (m *modelledRun) findFault(script modelledScript, outcome string, attempts int) string {
	if len(script.faults) == 0 && (outcome != "COMPLETED" || attempts > 1) {
		return "an undisturbed script is restarted"
	}
	// Without an srun, a script that a marker cuts short looks like a program that finds nothing left to train.
	mayHaveFinished := m.hasMarker && !m.usesSrun
	// A stage that follows a crash before the first save looks like a retry, and only the script's end tells them apart.
	isEarly := func(f modelledFault) bool { return f.end != "runs" && f.step < 10 }
	losesNode := func(f modelledFault) bool { return f.end == "runs" }
	mayHaveFinished = mayHaveFinished || slices.ContainsFunc(script.faults, isEarly) && slices.ContainsFunc(script.faults, losesNode)
	for training := range m.trainings {
		isHopeless := slices.ContainsFunc(script.faults, func(f modelledFault) bool { return f.training == training && f.isAlways })
		if outcome == "COMPLETED" && !m.isRight(training) && !(m.isSweep && isHopeless) && !m.hasUnprovenCrash && !mayHaveFinished {
			return fmt.Sprint("a false success of training ", training)
		}
	}
	return ""
}

func TestModelledScriptsCompleteOnlyWithTheRightWeights(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*modelledScripts) {
		script := chooseModelledScript(seed)
		if story, fault := playModelledScript(t, script); fault != "" {
			t.Errorf("seed %d: %s: %+v\n%s", seed, fault, script, strings.Join(story, "\n"))
		}
	}
}
