package trainings

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file gives each srun of a script the checkpoint of its own training. A step is known again by its exact command, and
// failing that by its place in the script.

const (
	// maxSearchedAttempts and maxSearchedSteps bound the work of Apply.
	maxSearchedAttempts, maxSearchedSteps = 16, 256
	maxEnvironmentBytes                   = 32 << 10
)

// attemptVariables begin the names of variables that describe an attempt.
var attemptVariables = []string{"SLURM", "MUSTER_", "MASTER_", "CUDA_", "GPU_"}

// GiveOwnCheckpoint is for a step that is about to be stored. The script passes one checkpoint to all its steps. If another
// training has saved that one, the step gets its own newest instead, or none. It reports whether the step's command still names
// the other's checkpoint.
func GiveOwnCheckpoint(v *state.View, a *apiv1.Attempt, record *apiv1.Step) (namesOthers bool) {
	if !isJudged(v, a.JobId) {
		return released.GiveOwnCheckpoint(v, a, record)
	}
	// A job may continue one that was not judged. Only the released rules know that one's steps.
	if slices.ContainsFunc(listEarlierAttempts(v, a), func(earlier *apiv1.Attempt) bool { return earlier.Verdict == nil }) {
		return released.GiveOwnCheckpoint(v, a, record)
	}
	if a.Resume == nil || a.Resume.Found || record.Spec.Group != nil || record.Id >= maxSearchedSteps {
		return false
	}
	if record.Resume = findOwnResumePoint(v, a, record); record.Resume == nil {
		return false
	}
	for _, part := range append([]*apiv1.StepSpec{record.Spec}, record.Spec.Parts...) {
		part.Args = scripts.WithResumePoint(part.Args, v.Job(a.JobId), a.Resume, record.Resume)
	}
	return slices.ContainsFunc(record.Spec.Args, func(arg string) bool { return strings.Contains(arg, a.Resume.Path) })
}

// findOwnResumePoint returns nil if a step is to keep the attempt's resume point, and an empty one if it is to have none.
func findOwnResumePoint(v *state.View, a *apiv1.Attempt, s *apiv1.Step) *apiv1.ResumePoint {
	var earlier []srun
	for _, before := range slices.Backward(listEarlierAttempts(v, a)) {
		steps := listSruns(v, before)
		for _, step := range slices.Backward(steps[:min(len(steps), maxSearchedSteps)]) {
			earlier = append(earlier, describeSrun(v, before, step))
		}
	}
	resumed := checkpoint.HashDirectory(a.Resume.Path)
	at := slices.IndexFunc(earlier, func(e srun) bool { return e.directory == resumed })
	if at < 0 {
		return nil
	}
	owner, own := earlier[at], findCounterpart(v, describeSrun(v, a, s), earlier)
	switch {
	case own.Step == nil: // A step before the training may need its checkpoint, for example to copy it.
		hasRunOwner := func(before *apiv1.Step) bool {
			return state.StepEnded(before.State) && findCounterpart(v, describeSrun(v, a, before), earlier).directory == resumed
		}
		if !slices.ContainsFunc(listSruns(v, a), hasRunOwner) {
			return nil
		}
	case own.directory == resumed:
		return nil
	case own.directory != 0:
		for _, c := range checkpoint.Candidates(v.Ledger(a.JobId), v.Job(a.JobId).Spec.Checkpoint) {
			if checkpoint.HashDirectory(c.Path) == own.directory && c.Fence.GetAttempt() < a.Number {
				return checkpoint.Point(c)
			}
		}
	case own.TrainingDirectory == nil && own.Id < owner.Id && !scripts.HasFailed(own.Step):
		return nil
	}
	return &apiv1.ResumePoint{}
}

// srun is a step with the words of its command.
type srun struct {
	*apiv1.Step
	command []string
	// directory is that of its training's saves; 0 if none is known. A step that had nothing left to do has only been given one.
	directory uint64
}

func describeSrun(v *state.View, a *apiv1.Attempt, s *apiv1.Step) srun {
	described := srun{s, append(scripts.CommandOf(v.Job(a.JobId), a, s), s.Spec.WorkDir), s.GetTrainingDirectory()}
	if given := s.Resume.GetPath(); given != "" {
		described.directory = cmp.Or(described.directory, checkpoint.HashDirectory(given))
	}
	return described
}

// listEarlierAttempts returns the last ones before a that have trained. They may be of the job that it continues.
func listEarlierAttempts(v *state.View, a *apiv1.Attempt) []*apiv1.Attempt {
	all := slices.Collect(v.Attempts(v.Job(a.JobId).Spec.Checkpoint.GetFromJobId()))
	all = slices.DeleteFunc(slices.AppendSeq(all, v.Attempts(a.JobId)), func(other *apiv1.Attempt) bool {
		return other.State != records.AttemptEnded || !scripts.HasTrained(other)
	})
	return all[max(0, len(all)-maxSearchedAttempts):]
}

// findCounterpart returns the earlier step that stands for the same line of the script, or the zero value. The latest are first.
func findCounterpart(v *state.View, s srun, earlier []srun) srun {
	isAtSamePlace := func(e srun) bool { return e.Id == s.Id }
	likely := prefer(earlier, func(e srun) bool { return slices.Equal(e.command, s.command) })
	if !slices.Equal(likely[0].command, s.command) { // It may have a date or a port in it.
		likely = slices.DeleteFunc(slices.Clone(earlier), func(e srun) bool { return !isAtSamePlace(e) || e.Spec.Name != s.Spec.Name })
	}
	variables := listVariables(v, s.Step)
	likely = prefer(likely, func(e srun) bool { return slices.Equal(listVariables(v, e.Step), variables) })
	likely = prefer(likely, isAtSamePlace)
	likely = prefer(likely, func(e srun) bool { return e.directory != 0 })
	likely = prefer(likely, func(e srun) bool { return e.TrainingDirectory != nil })
	return append(likely, srun{})[0]
}

// prefer returns the wanted steps, or all if none is wanted.
func prefer(all []srun, isWanted func(srun) bool) []srun {
	if wanted := slices.DeleteFunc(slices.Clone(all), func(s srun) bool { return !isWanted(s) }); len(wanted) > 0 {
		return wanted
	}
	return all
}

// listVariables returns a step's NAME=value in order, without those that describe its attempt.
func listVariables(v *state.View, s *apiv1.Step) []string {
	data := v.Blob(s.Spec.EnvironmentBlob).GetData()
	pairs := slices.Sorted(strings.SplitSeq(string(data[:min(len(data), maxEnvironmentBytes)]), "\x00"))
	return slices.DeleteFunc(pairs, func(pair string) bool {
		return slices.ContainsFunc(attemptVariables, func(prefix string) bool { return strings.HasPrefix(pair, prefix) })
	})
}
