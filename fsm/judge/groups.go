package judge

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The replica groups of one srun work on one training, so a group may finish it for another.

func (p *process) isReplicaOf(other *process) bool {
	return p.srun != 0 && p.srun == other.srun && p.attempt == other.attempt && p.step != other.step
}

// hasReplica reports whether another group works on a training, and the step of a process does not yet.
func (h *history) hasReplica(t training, p *process) bool {
	isTaken := slices.ContainsFunc(t, func(own *process) bool { return own.step == p.step })
	return !isTaken && slices.ContainsFunc(h.latest, func(peer *process) bool {
		return p.isReplicaOf(peer) && (slices.Contains(t, peer) || t.savesWith(peer))
	})
}

// standsInFor reports whether a process makes up for the bad end of another group's. Often only one group saves.
func (p *process) standsInFor(lost *process) bool {
	hasSavedTotal := scripts.SeemsWhole(p.reached) && p.savedStep()+1 >= p.reached.TotalSteps
	keepsResult := len(p.directories) > 0 || len(lost.directories) == 0
	return p.isReplicaOf(lost) && !p.ending.isBad() && (hasSavedTotal || keepsResult && !lost.isHidden())
}

// isHidden is for a process that has ended badly. Its srun takes the group for finished, and does not restart it.
func (p *process) isHidden() bool { return p.step.State == apiv1.StepState_STEP_STATE_COMPLETED }

// missesGroup reports whether groups train on without the culprit's. At the training's end, they may only be writing the last save.
func (q *inquiry) missesGroup() bool {
	p, sruns := q.culprit, scripts.NumberGroupSruns(q.v, q.a)
	isPeer := func(s *apiv1.Step) bool { return p.srun != 0 && sruns[s.Id] == p.srun }
	isLater := func(c *apiv1.Checkpoint) bool {
		return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && scripts.SavedAt(c) > p.until
	}
	othersRun := slices.ContainsFunc(slices.Collect(q.v.LiveSteps(q.a.JobId, q.a.Number)), isPeer)
	return p.isHidden() && othersRun && (scripts.IsShort(p.reached) || slices.ContainsFunc(scripts.SavesOf(q.v, q.a), isLater))
}
