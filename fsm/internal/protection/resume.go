package protection

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file judges whether a program goes on from its checkpoint. That package resumes has found no fault is not enough
// for a yes: the first step must be one that a start from nothing would not show.

func (e *evidence) checkResume() *check { return e.askNewest(e.judgeResume) }

func wasWarnedOfResume(a *apiv1.Attempt) bool {
	return hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_EARLIER) || hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_LATER)
}

func (e *evidence) judgeResume(a *apiv1.Attempt) *check {
	named, isLater := cmp.Or(a.LocalResume, a.Resume), hasWarning(a, apiv1.AttemptWarning_KIND_RESUMED_LATER)
	switch {
	case named == nil && isLater:
		return yes("attempt %d went on at step %d, from a save that Muster has not found", a.Number, a.FirstTrainingStep)
	case named == nil:
		return nil
	case isLater:
		return noWithRemedy("the program loaded a later checkpoint than Muster had chosen",
			"give --checkpoint-dir, so that Muster can set bad checkpoints aside, or load $MUSTER_CHECKPOINT_PATH")
	case wasWarnedOfResume(a):
		return no("attempt %d went back to step %d, although step %d was saved", a.Number, a.FirstTrainingStep, named.Step)
	}
	c := e.judgeFirstReport(a, named)
	if c == nil {
		c = e.judgeFirstSave(a, named)
	}
	if c.GetAnswer() == apiv1.ProtectionCheck_ANSWER_NO && e.runsOtherTraining(a) {
		return nil
	}
	return c
}

func (e *evidence) judgeFirstReport(a *apiv1.Attempt, named *apiv1.ResumePoint) *check {
	first, fresh := a.FirstTrainingStep, e.findFreshStart()
	// A program that reports every 500th step shows 500 first, with or without a checkpoint of step 100.
	isBeyondFreshStart := first <= 2*named.Step
	if fresh != nil {
		isBeyondFreshStart = first > fresh.FirstTrainingStep
	}
	switch {
	case first == 0 || e.mayHaveLoadedRejected(a, named, first):
		return nil
	case isBeyondFreshStart && first+1 >= named.Step:
		return yes("attempt %d went on at step %d", a.Number, first)
	case named.Step == 0 && fresh.GetProgress() != nil && records.Later(named.SaveTime, fresh.Progress.FirstTime):
		return no("attempt %d began at step %d again, although it had a checkpoint", a.Number, first)
	}
	return nil
}

// findFreshStart returns the oldest attempt that has reported steps without a checkpoint; nil if there is none.
func (e *evidence) findFreshStart() *apiv1.Attempt {
	for _, a := range slices.Backward(e.attempts) {
		if a.Resume == nil && a.LocalResume == nil && a.FirstTrainingStep > 0 {
			return a
		}
	}
	return nil
}

func (e *evidence) judgeFirstSave(a *apiv1.Attempt, named *apiv1.ResumePoint) *check {
	saved := slices.DeleteFunc(e.listSaves(a), func(p *apiv1.ResumePoint) bool { return p.Step == 0 })
	if named.Step == 0 || len(saved) == 0 {
		return nil
	}
	switch first := saved[0]; {
	case first.Step > named.Step && e.mayHaveCaughtUp(a, named, first), e.mayHaveLoadedRejected(a, named, first.Step):
		return nil
	case first.Step > named.Step && named.Found && strings.HasPrefix(path.Base(named.Path), "hpc_ckpt_"):
		// With ckpt_path="last", Lightning loads its save of a notice only if Muster may point last.ckpt to it. The next
		// regular save is the same either way.
		c := notYetSeen()
		c.Message = fmt.Sprintf("attempt %d may have passed over the save of step %d from its notice", a.Number, named.Step)
		c.Remedy = fmt.Sprintf("muster restart %d %s", a.JobId, checkpoint.DeclaringOptions(e.ledger))
		return c
	case first.Step > named.Step:
		return yes("attempt %d got step %d, and next saved step %d", a.Number, named.Step, first.Step)
	case first.Step == named.Step && a.Notice != nil && records.Later(first.SaveTime, a.Notice.Time):
		return nil // The notice may have come before its first step.
	default:
		return no("attempt %d got step %d, but next saved step %d", a.Number, named.Step, first.Step)
	}
}

// mayHaveLoadedRejected reports whether a rejected save in the program's sight would explain its first step just as well.
func (e *evidence) mayHaveLoadedRejected(a *apiv1.Attempt, named *apiv1.ResumePoint, first uint64) bool {
	return e.view.Level() >= level.SoundResumes && slices.ContainsFunc(e.ledger, func(c *apiv1.Checkpoint) bool {
		isInSight := c.AsidePath == "" && !c.Pruned && c.Fence.GetAttempt() < a.Number && path.Dir(c.Path) == path.Dir(named.Path)
		return isInSight && (c.Skipped || c.Abandoned) && named.Step < c.Step && c.Step < first
	})
}

// mayHaveCaughtUp reports whether a program may have started over in a new directory, and passed its checkpoint before
// a scan found a save. Lightning does so by default, and keeps only its last save.
func (e *evidence) mayHaveCaughtUp(a *apiv1.Attempt, named, first *apiv1.ResumePoint) bool {
	const scansForASave = 4
	neededS := named.SaveTime.GetSeconds() - e.view.Attempt(a.JobId, named.Attempt).GetStartTime().GetSeconds()
	isQuick := neededS < scansForASave*silence.ScanIntervalS(e.job.Spec, e.view.Settings())
	hadTime := first.SaveTime.Seconds-a.StartTime.Seconds >= neededS
	return isQuick && hadTime && path.Dir(first.Path) != path.Dir(named.Path) && !e.isCommitted(first)
}

// isCommitted reports whether the program has announced a save, so that Muster has missed none before it.
func (e *evidence) isCommitted(p *apiv1.ResumePoint) bool {
	return slices.ContainsFunc(e.ledger, func(c *apiv1.Checkpoint) bool {
		return c.Path == p.Path && c.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
	})
}

// runsOtherTraining reports whether an attempt's steps may be those of a training that its resume point is not for.
func (e *evidence) runsOtherTraining(a *apiv1.Attempt) bool {
	for step := range records.WithoutServices(e.view, e.view.AttemptSteps(a.JobId, a.Number)) {
		if step.Resume != nil {
			return true
		}
	}
	return hasWarning(a, apiv1.AttemptWarning_KIND_SEVERAL_TRAININGS) || trainings.MayBeginWithOther(e.view, a)
}
