package trainers

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file reports stray crashes: those of processes that have left no trail. A stage that crashes at its start is one.

// maxStrays is the number of ids that their records take in turn, so that they cannot crowd out those of trainings.
const maxStrays = 16

// NoteError takes in that the output has shown an uncaught error, which was written at some time or later.
func (w *Watch) NoteError(since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.all {
		p.mayHaveRaised = p.mayHaveRaised || p.wasAliveSince(since)
	}
}

// takeStrays returns the records that are new. w.mu is held.
func (w *Watch) takeStrays() (records []*apiv1.TrainingProcess) {
	for _, p := range w.all {
		// An exit code alone is how commands such as grep answer.
		if p.isStray || !p.hasCrashed() || !p.status.Signaled() && !p.mayHaveRaised {
			continue
		}
		if isTask := p.parent == nil; isTask || p.isMusters() || w.isExplained(p) { // A step reports its tasks.
			continue
		}
		p.isStray, w.strays = true, w.strays+1
		records = append(records, &apiv1.TrainingProcess{
			Id: 1 + w.strays%maxStrays, StepId: p.step, Pid: uint32(p.PID), Exit: p.describeExit(),
			StartTime: timestamppb.New(p.start), EndTime: timestamppb.New(p.end),
		})
	}
	return records
}

// isExplained reports whether a process has left a trail, is a helper of one that has, or has gone down with an ancestor.
func (w *Watch) isExplained(p *process) bool {
	for above := p; above != nil; above = above.parent {
		ownsTrail := func(t *trail) bool { return t.findOwner() == above && (above != p || t.reported != nil) }
		mayBeKilled := above != p && above.hasExited() && (above.status == nil || above.status.Signaled())
		if above.isPooled() || mayBeKilled || (above == p || above.hasSaved()) && slices.ContainsFunc(w.trails, ownsTrail) {
			return true
		}
	}
	return false
}
