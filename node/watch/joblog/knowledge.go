package joblog

import (
	"maps"
	"slices"

	"github.com/muster-hpc/muster/node/environ"
)

// This file has what the rounds have learned for other parts of the agent.

// maxTrainingSteps is the protocol's bound.
const maxTrainingSteps = 64

// Trainings says which parts of an attempt have trained on this node.
type Trainings struct {
	// Steps are the job steps whose own output or heartbeats have shown a training. Running ones are never left out
	// for ended ones.
	Steps []uint32
	// HasScriptFinished is set if the last training in the script's output has reached its total.
	HasScriptFinished bool
}

// Scope says which errors in a file can be the job's last.
type Scope struct {
	// From is the offset before which they are an older log's, or have been survived.
	From int64
	// IsShared is set if another program was seen to write the file.
	IsShared bool
}

// Trainings returns what the last round has known.
func (f *Follower) Trainings() Trainings {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.trainings
}

// TakeScopes returns those of an ended step's files by path, and forgets them.
func (f *Follower) TakeScopes(step uint32) map[string]Scope {
	f.mu.Lock()
	defer f.mu.Unlock()
	scopes := f.scopes[step]
	delete(f.scopes, step)
	return scopes
}

// publishKnowledge ends a round. f.mu is held.
func (f *Follower) publishKnowledge() {
	f.logs, f.errorTime = f.files.listLogs(), f.files.findErrorTime()
	last := f.reporter.last.file
	f.trainings = Trainings{
		Steps:             slices.Clone(f.reporter.trainingSteps),
		HasScriptFinished: last != nil && last.isScripts() && last.scanner.HasReachedTotal(),
	}
	for _, file := range f.files.all {
		if scope := (Scope{file.errorsFrom, file.sharing.hasOtherProgram}); scope != (Scope{}) {
			if f.scopes[file.step()] == nil {
				f.scopes[file.step()] = map[string]Scope{}
			}
			f.scopes[file.step()][file.Path] = scope
		}
	}
}

// noteTrainingSteps takes in a round's files. A heartbeat does not say its step, so it speaks for all running ones.
func (r *reporter) noteTrainingSteps(files []*file, running []uint32, hasHeartbeats bool) {
	steps := map[uint32]bool{}
	for _, step := range r.trainingSteps {
		steps[step] = true
	}
	for _, f := range files {
		if f.scanner.HasTrained() {
			steps[f.step()] = true
		}
	}
	if hasHeartbeats {
		for _, step := range running {
			steps[step] = true
		}
	}
	delete(steps, environ.BatchStep)
	r.trainingSteps = slices.Sorted(maps.Keys(steps))
	for len(r.trainingSteps) > maxTrainingSteps {
		oldest := max(0, slices.IndexFunc(r.trainingSteps, func(step uint32) bool { return !slices.Contains(running, step) }))
		r.trainingSteps = slices.Delete(r.trainingSteps, oldest, oldest+1)
	}
}
