package diagnosis

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// Saves are set aside and pointers are corrected only before an attempt, when nothing writes. This file says when a trainer or a
// replica group needs that, so that the whole job restarts in its place.

// preparesSaves reports whether a job restarts as a whole if its srun fails, and has its saves prepared then.
func preparesSaves(v *state.View, spec *apiv1.JobSpec) bool {
	changesFiles := policy.Acts(spec, policy.BadSave) || policy.Acts(spec, policy.StalePointer)
	return v.Level() >= level.PreparedRestarts && policy.Acts(spec, policy.Crash) && changesFiles
}

// describeUnpreparedSaves says what may mislead a trainer that restarts alone; "" if nothing does.
func describeUnpreparedSaves(v *state.View, a *apiv1.Attempt, step *apiv1.Step) string {
	spec := v.Job(a.JobId).Spec
	// An attempt keeps one finding of each kind, so one from before its start may hide a later one.
	isStalePointer := func(f *apiv1.Finding) bool { return f.Kind == policy.StalePointer && f.Response == policy.Act }
	switch {
	case !preparesSaves(v, spec):
		return ""
	case hasMisleadingSave(v.Ledger(a.JobId)):
		return "a save is torn or rejected, and only a new attempt sets it aside"
	case slices.ContainsFunc(a.Findings, isStalePointer):
		return "a pointer to the newest save may be wrong, and only a new attempt corrects it"
	case policy.Acts(spec, policy.LostSaves) && mayOverwriteOnlySave(v, a):
		return "it overwrites its save and has not yet resumed from one, and only a new attempt keeps a copy"
	case len(spec.Checkpoint.GetDirectories()) > 0 && escapesLastScan(spec, a, step):
		return "its saves are checked only if it is a single replica on the job's first node"
	default:
		return ""
	}
}

// hasMisleadingSave reports whether a job has a save at its path that must not be loaded, and has not saved a higher step since.
func hasMisleadingSave(ledger []*apiv1.Checkpoint) bool {
	sound := checkpoint.Candidates(ledger, &apiv1.CheckpointOptions{AcceptUnknown: true})
	return slices.ContainsFunc(ledger, func(c *apiv1.Checkpoint) bool {
		isOwn := c.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN || c.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
		isInSight := !c.Pruned && !c.Restored && c.AsidePath == ""
		supersedes := func(other *apiv1.Checkpoint) bool {
			return other.Step > c.Step && records.Later(checkpoint.Point(other).SaveTime, checkpoint.Point(c).SaveTime)
		}
		return isOwn && isInSight && !slices.Contains(sound, c) && !slices.ContainsFunc(sound, supersedes)
	})
}

// mayOverwriteOnlySave reports whether a program that starts over would destroy the best save, and may be such a program.
func mayOverwriteOnlySave(v *state.View, a *apiv1.Attempt) bool {
	best := checkpoint.Candidates(v.Ledger(a.JobId), v.Job(a.JobId).Spec.Checkpoint)
	hasGoneBack := func(w *apiv1.AttemptWarning) bool { return w.Kind == apiv1.AttemptWarning_KIND_RESUMED_EARLIER }
	hasResumed := a.Resume != nil && !slices.ContainsFunc(a.Warnings, hasGoneBack)
	return len(best) > 0 && !checkpoint.IsNumbered(best[0]) && !checkpoint.IsCommitted(best[0]) && !hasResumed
}

// escapesLastScan reports whether all training stops with a step, and the ledger may still lack the save that it has torn. The first
// node scans when its part of the step ends, and reports a partial save only if no other trainer may be writing it.
func escapesLastScan(spec *apiv1.JobSpec, a *apiv1.Attempt, step *apiv1.Step) bool {
	role := jobroles.OfStep(spec, step.Spec)
	hasPeers := jobroles.CountWanted(spec, role) > 1
	hasOtherTrainer := slices.ContainsFunc(spec.Roles, func(other *apiv1.JobRole) bool { return other != role && !other.Service })
	othersGoOn := hasOtherTrainer || hasPeers && jobroles.Scope(spec, role) == jobroles.ScopeReplica
	return !othersGoOn && (hasPeers || !slices.Contains(records.NodesOf(step.Placement), a.Placement.Groups[0].Nodes[0]))
}

// restartsGroupUnprepared exists because a group loads a save only if no other group has the training's state.
func (q *inquiry) restartsGroupUnprepared() bool {
	return q.Action == inPlace && q.PreparesSaves && !q.OthersRun
}

// followsOwnSaves reports whether the step of a replica group replaces one that has provably saved.
func followsOwnSaves(v *state.View, step *apiv1.Step) bool {
	var before *apiv1.Step
	for other := range v.AttemptSteps(step.JobId, step.Attempt) {
		if records.IsGroupStep(other) && other.Spec.Group.Index == step.Spec.Group.Index && other.Id < step.Id {
			before = other
		}
	}
	hasSaved := func(p *apiv1.TrainingProcess) bool { return p.StepId == before.GetId() && p.Directory != 0 }
	return step.Spec.Group.Restarts > 0 && slices.ContainsFunc(v.Attempt(step.JobId, step.Attempt).TrainingProcesses, hasSaved)
}

// mayLoadTornSave is for a group whose program does not take its state from the others.
func (q *inquiry) mayLoadTornSave() bool {
	return q.PreparesSaves && q.FollowsOwnSaves && q.FailedAtStart && q.isUnexplained()
}

func (q *inquiry) endGroupsForTornSave() {
	q.endAllGroups()
	q.ActionMessage = "it may have torn a save, and only a new attempt sets that aside"
}
