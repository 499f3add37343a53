package released

import (
	"cmp"
	"path"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// reportLagNs is how late progress may be recorded: nodes report it once a minute.
const reportLagNs = 90e9

// FindCrashedLast returns an attempt's failed training, or else its last step if that has diverged or a task of it has failed by
// itself; otherwise nil.
func FindCrashedLast(v *state.View, a *apiv1.Attempt) *apiv1.Step {
	last := records.LastWorkStep(v, a.JobId, a.Number)
	isOwnError := func(x *apiv1.TaskExit) bool { return !x.EndedBySupervisor && scripts.IsOtherError(x) }
	if last.GetDivergence() == nil && !slices.ContainsFunc(last.GetExits(), isOwnError) {
		last = nil
	}
	return cmp.Or(Failed(v, a), last)
}

// FollowsKilledTraining reports whether a new step is another program than the failed one before it, and no smaller.
func FollowsKilledTraining(v *state.View, a *apiv1.Attempt, killed, next *apiv1.Step) bool {
	isRetry := newStep(v, a, next).likenessTo(newStep(v, a, killed)) >= sameCommand
	return !isRetry && next.NumTasks >= killed.NumTasks
}

// Failed returns a training step of an attempt that has failed, and that the script has not made up for; nil if there
// is none.
func Failed(v *state.View, a *apiv1.Attempt) *apiv1.Step {
	if failed := listFailed(v, a, stepsOf(v, a)); len(failed) > 0 {
		return failed[0].Step
	}
	return nil
}

func listFailed(v *state.View, a *apiv1.Attempt, steps []*step) []*step {
	failed := slices.DeleteFunc(slices.Clone(steps), func(s *step) bool { return !scripts.HasFailed(s.Step) || s.mayBeServer() || s.Divergence != nil })
	if len(failed) == 0 {
		return nil
	}
	earlier := earlierTrainings(v, a)
	return slices.DeleteFunc(failed, func(s *step) bool {
		isTraining := s.hasTrained || slices.ContainsFunc(earlier, func(t *step) bool { return s.continues(t, steps) })
		if v.Level() >= level.FinishedRuns {
			isTraining = isTraining || s.hasCrashedAsLastRunOf(slices.Concat(steps, earlier), steps)
		}
		return !isTraining || s.wasRetried(steps) || s.wasOvertaken(v, a, steps)
	})
}

// hasCrashedAsLastRunOf reports whether the step has ended in an error, and is the last of an attempt's steps with the
// program of some training. It is then a later stage or trial that has crashed before its first step.
func (s *step) hasCrashedAsLastRunOf(trainings, steps []*step) bool {
	program := s.command.findProgram()
	hasTrainedWithIt := func(other *step) bool { return other.hasTrained && other.command.findProgram() == program }
	runsItLater := func(other *step) bool { return other.Id > s.Id && other.command.findProgram() == program }
	return s.FirstError != nil && program != "" && slices.ContainsFunc(trainings, hasTrainedWithIt) && !slices.ContainsFunc(steps, runsItLater)
}

// mayBeServer reports whether the script itself may have trained, and then stopped this step.
func (s *step) mayBeServer() bool {
	return s.wasStopped() && !slices.ContainsFunc(s.saves, func(c *apiv1.Checkpoint) bool { return s.namedPartOf(c) > 0 })
}

// earlierTrainings returns the trainings of the last attempt before a that had any, also in the job that this one
// continues.
func earlierTrainings(v *state.View, a *apiv1.Attempt) []*step {
	attempts := slices.Collect(v.Attempts(v.Job(a.JobId).Spec.Checkpoint.GetFromJobId()))
	for earlier := range v.Attempts(a.JobId) {
		if earlier.Number < a.Number && (earlier.HasSaved || earlier.Progress != nil) {
			attempts = append(attempts, earlier)
		}
	}
	for _, earlier := range slices.Backward(attempts[max(0, len(attempts)-scripts.MaxEarlierAttempts):]) {
		if found := slices.DeleteFunc(stepsOf(v, earlier), func(s *step) bool { return !s.hasTrained }); len(found) > 0 {
			return found
		}
	}
	return nil
}

// continues reports whether, of an attempt's steps, this one takes up a training of an earlier attempt. A script may
// skip a training that has completed. An unfinished one must be somewhere, even if a new script has changed its command.
func (s *step) continues(training *step, steps []*step) bool {
	likeness := s.likenessTo(training)
	if likeness < training.bestLikeness(steps) {
		return false
	}
	hasAnyTrained := slices.ContainsFunc(steps, func(other *step) bool { return other.hasTrained })
	return likeness >= sameButForNumbers || !training.hasCompleted() && !hasAnyTrained
}

// wasRetried reports whether the script has run the same command again, with success.
func (s *step) wasRetried(steps []*step) bool {
	return slices.ContainsFunc(steps, func(later *step) bool {
		isOtherTraining := len(s.saves) > 0 && len(later.saves) > 0 && s.lastDirectory() != later.lastDirectory()
		return later.Id > s.Id && later.hasCompleted() && later.likenessTo(s) >= sameCommand && !isOtherTraining
	})
}

func (s *step) lastDirectory() string { return path.Dir(s.saves[len(s.saves)-1].Path) }

// wasOvertaken reports whether the step's training has got further after its end: in a retry with other arguments, or
// because the step only ran beside it.
func (s *step) wasOvertaken(v *state.View, a *apiv1.Attempt, steps []*step) bool {
	reached := a.Resume
	if len(s.saves) > 0 {
		last := s.saves[len(s.saves)-1]
		reached = &apiv1.ResumePoint{Path: last.Path, Step: last.Step}
	}
	if reached != nil {
		return slices.ContainsFunc(scripts.SavesOf(v, a), func(c *apiv1.Checkpoint) bool {
			isFurther := c.Step > reached.Step || c.Path == reached.Path
			return scripts.SavedAt(c) > s.until && path.Dir(c.Path) == path.Dir(reached.Path) && isFurther
		})
	}
	hasReportedSince := a.Progress.GetLastTime().GetSeconds()*1e9-reportLagNs > s.until
	if hasReportedSince && a.Progress.Step > s.Progress.GetStep() {
		return true
	}
	return slices.ContainsFunc(steps, func(later *step) bool {
		isRetry := v.Level() < level.FinishedRuns || s.differsAsTrial(later) && readScript(v, a.JobId).listValuesBeside(s.command) == nil
		return later.Id > s.Id && later.hasTrained && later.likenessTo(s) >= sameProgram && isRetry
	})
}

// FindSuccessor returns the job that an attempt's script has submitted to continue its run, after its training had failed;
// 0 if there is none. A restart would train beside that job, in the same directory. lastFailed stands in for the training
// if no step is known to be one.
func FindSuccessor(v *state.View, a *apiv1.Attempt, lastFailed *apiv1.Step) uint32 {
	job := v.Job(a.JobId)
	if v.Level() < level.Successors || !scripts.IsScript(job.Spec) || !policy.Applies(job.Spec) {
		return 0
	}
	failed := cmp.Or(Failed(v, a), lastFailed)
	if !scripts.HasFailed(failed) {
		return 0
	}
	return scripts.FindSuccessorSince(v, job, failed.EndTime.GetSeconds()-scripts.SubmitLeadS, func(*apiv1.Job) bool { return true })
}
