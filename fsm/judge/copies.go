package judge

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file is about processes that save without training. That they only copy is an inference, so their saves are never moved.

// isCopy reports whether a process has shown no steps, and has only exported or copied what another has saved.
func (p *process) isCopy(all []*process) bool {
	if p.reached != nil || len(p.saves) == 0 {
		return false
	}
	last := p.saves[len(p.saves)-1]
	hasState := slices.ContainsFunc(p.saves, func(c *apiv1.Checkpoint) bool { return !c.WeightsOnly })
	followsCrash := slices.ContainsFunc(all, func(other *process) bool { return other.ending.isBad() && other.precedes(p) })
	return slices.ContainsFunc(all, func(other *process) bool {
		// Stages often have the same length, and one that follows a crash must not be missed.
		mayBeSource := !followsCrash || other.ending.isBad()
		hasSameStep := mayBeSource && last.Step == other.savedStep() && (last.Step > 0 || other.reached != nil)
		isBeside := other.reached != nil && slices.Contains(other.directories, checkpoint.HashDirectory(last.Path))
		return other.precedes(p) && (!hasState || hasSameStep || isBeside && p.isGuessed())
	})
}

// takesUpAlone reports whether a process is the only one of its attempt that saves where a known training has.
func (h *history) takesUpAlone(p *process) bool {
	isTakenUp := func(t training) bool { return t.savesWith(p) && len(keep(h.latest, t.savesWith)) == 1 }
	return slices.ContainsFunc(h.trainings, isTakenUp)
}

// isMirror reports whether a process has shown no steps, has saved only those of another beside it, and was stopped after that.
func (p *process) isMirror(all []*process) bool {
	wasStopped := p.hasFailed() && !scripts.IsOtherError(p.exit)
	return p.reached == nil && wasStopped && slices.ContainsFunc(all, func(other *process) bool {
		isOutlived := other.overlaps(p) && other.until < p.until
		return other.reached != nil && isOutlived && p.savedStep() <= other.savedStep()
	})
}

// keepsStaleCopy reports whether the script has gone on with a copy of an unfinished training, and has made none since its end.
func (h *history) keepsStaleCopy(v *state.View, t training) bool {
	mayBeNewCopy := func(p *process) bool { return p.reached == nil && len(p.saves) > 0 && t.last().precedes(p) }
	isStale := func(p *process) bool {
		isInSight := func(c *apiv1.Checkpoint) bool { return !c.Pruned && c.FoundDirectory == "" }
		follows := func(later *process) bool { return later.attempt == p.attempt && p.precedes(later) }
		hasGoneOn := hasScriptSucceeded(v, p.attempt) || slices.ContainsFunc(h.all, follows)
		isOutdated := t.findUnrepaired(p) != nil && p.precedes(t.last()) && len(t.last().saves) > 0
		mayBeOthers := slices.ContainsFunc(h.all, func(other *process) bool { return other != p && other.overlaps(p) })
		return hasGoneOn && isOutdated && !mayBeOthers && !t.savesWith(p) && slices.ContainsFunc(p.saves, isInSight)
	}
	return !t.isOpen() && slices.ContainsFunc(h.copies, isStale) && !slices.ContainsFunc(h.all, mayBeNewCopy)
}
