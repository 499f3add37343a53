package resumes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// ReasonToHold is for an attempt that has its resume point and is about to start. It returns the cause and the remedy
// if the attempt must not start, and otherwise nothing. unfetched is the local checkpoint that its nodes should have had, or nil.
func ReasonToHold(v *state.View, a *apiv1.Attempt, unfetched *apiv1.ResumePoint) string {
	lastRun, rollback, wasReleased := sinceLastRun(v, a)
	job := v.Job(a.JobId)
	fromJob := job.Spec.Checkpoint.GetFromJobId()
	undecided := describeUndecided(v, job, a)
	var cause string
	switch {
	case wasReleased:
	case checkpoint.IsFound(v.Ledger(job.Id)): // The program may have saves that were not found.
		if badSave := DescribeBadSave(v, job.Id); badSave != "" && HasFailedOnBadSave(v, lastRun) {
			return "held: it has failed without getting further; " + badSave
		}
	case rollback != nil && (a.Resume == nil || a.Resume.Step != *rollback):
		cause = fmt.Sprintf("the checkpoint of step %d, to which it was rolled back, is gone or damaged; "+
			"to choose another, run: muster restart %d --from-step STEP", *rollback, job.Id)
	case undecided != "" && rollback == nil:
		return undecided
	case a.Resume != nil && mayLoadVacantPath(v, job):
		return fmt.Sprintf("held: the program would probably start from the beginning, because a save is set aside and "+
			"Muster could not copy the chosen checkpoint to its path (muster checkpoint list %d names both); "+
			"make that copy if the program loads that path, and run: muster release %d", job.Id, job.Id)
	case a.Resume != nil || a.LocalResume != nil || mayFindItsOwn(v, job):
	case unfetched != nil && policy.Watches(job.Spec, policy.LostSaves):
		return describeUnfetched(v, a, unfetched)
	case fromJob != 0 && lastRun == nil && !mayContinueUnseen(v, job):
		cause = fmt.Sprintf("job %d, which it continues, has left no checkpoint to resume from", fromJob)
	case policy.Watches(job.Spec, policy.LostSaves) && hadCheckpoints(v, lastRun):
		if mayResumeUnseen(v, job, lastRun) {
			break
		}
		if slices.ContainsFunc(v.Ledger(job.Id), hasSpare) {
			return fmt.Sprintf("held: %s, and run: muster release %d", describeSpare(job.Id), job.Id)
		}
		cause = fmt.Sprintf("it had checkpoints, and none is left to resume from%s; see: muster checkpoint list %d",
			describeLast(v.Ledger(job.Id))+warnOfUnlisted(v.Ledger(job.Id)), job.Id)
	}
	switch {
	case cause == "":
		return ""
	case a.Resume != nil:
		return fmt.Sprintf("held: %s; to %s, run: muster release %d", cause, describeResume(a.Resume.Step), job.Id)
	}
	return fmt.Sprintf("held: %s; to start from the beginning, run: muster release %d", cause, job.Id)
}

// IsRollingBack reports whether a person has asked for the checkpoint from which an attempt is to start.
func IsRollingBack(v *state.View, a *apiv1.Attempt) bool {
	_, rollback, _ := sinceLastRun(v, a)
	return rollback != nil
}

// describeResume takes step 0 for a step that is not known.
func describeResume(step uint64) string {
	if step == 0 {
		return "resume from another checkpoint"
	}
	return fmt.Sprintf("resume from step %d", step)
}

// sinceLastRun looks back from an attempt to the first thing that decides its start: a rollback, a hold for a lost
// checkpoint, or an attempt that ran.
func sinceLastRun(v *state.View, a *apiv1.Attempt) (lastRun *apiv1.Attempt, rollback *uint64, wasReleased bool) {
	for a = v.Attempt(a.JobId, a.Number-1); a != nil; a = v.Attempt(a.JobId, a.Number-1) {
		switch {
		case isRolledBack(a):
			return nil, a.Restart.FromStep, false
		case a.LackedCheckpoint:
			return nil, nil, true
		case a.StartTime != nil:
			return a, nil, false
		}
	}
	return nil, nil, false
}

func isRolledBack(a *apiv1.Attempt) bool { return a.Restart != nil && a.Restart.FromStep != nil }

// mayLoadVacantPath reports whether the program picks its own checkpoint, and a file such as last.pt is missing because
// Muster has set it aside. A start from the beginning would overwrite the older saves.
func mayLoadVacantPath(v *state.View, job *apiv1.Job) bool {
	isVacant := func(c *apiv1.Checkpoint) bool { return c.LacksStandIn && c.AsidePath != "" }
	return !job.Spec.Checkpoint.GetLeaveInPlace() && slices.ContainsFunc(v.Ledger(job.Id), isVacant) && picksItsOwn(v, job)
}

// picksItsOwn reports whether a job shows no sign of loading the checkpoint that Muster names.
func picksItsOwn(v *state.View, job *apiv1.Job) bool {
	return !records.NamesCheckpoint(v, job.Spec, "MUSTER_CHECKPOINT_PATH") && len(job.Spec.Checkpoint.GetResumeArgs()) == 0
}

// mayFindItsOwn reports whether the program picks its own checkpoint, and one is left that Muster cannot judge or
// cannot tell from another job's.
func mayFindItsOwn(v *state.View, job *apiv1.Job) bool {
	return len(job.Spec.Checkpoint.GetResumeArgs()) == 0 && slices.ContainsFunc(v.Ledger(job.Id), mayBeSound)
}

func mayBeSound(c *apiv1.Checkpoint) bool {
	isRuledOut := c.Torn || c.Pruned || c.Skipped || c.Abandoned || isPartial(c)
	return !isRuledOut && c.Origin != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN
}

func isPartial(c *apiv1.Checkpoint) bool {
	return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
}

// hadCheckpoints reports whether an attempt, which may be nil, has resumed or saved. A torn file without a step in its
// name counts, because it may have replaced a complete one that no scan saw. Local checkpoints do not count here:
// every preemption or change of size discards them, and a person could not bring them back.
func hadCheckpoints(v *state.View, a *apiv1.Attempt) bool {
	if a == nil {
		return false
	}
	wasComplete := func(c *apiv1.Checkpoint) bool {
		wasOnlySettling := c.Pruned || c.Weights != apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED
		return c.Fence.GetAttempt() == a.Number && !c.Excluded && (!isPartial(c) || wasOnlySettling || c.Step == 0)
	}
	return a.Resume != nil || a.HasSaved || slices.ContainsFunc(v.Ledger(a.JobId), wasComplete)
}

// describeLast says what has become of the last checkpoint, without its path, which is private.
func describeLast(ledger []*apiv1.Checkpoint) string {
	if len(ledger) == 0 {
		return ""
	}
	switch last := ledger[len(ledger)-1]; {
	case last.Skipped || last.Abandoned:
		return " (the last one was skipped: " + last.SkipMessage + ")"
	case isPartial(last):
		return " (the last one is incomplete)"
	case last.Torn || last.Pruned:
		return " (the last one was damaged or deleted)"
	}
	return ""
}
