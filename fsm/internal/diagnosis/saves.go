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
