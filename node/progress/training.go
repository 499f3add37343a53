package progress

import (
	"context"
	"slices"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// training is what an attempt's signs say about training, as opposed to mere life.
type training struct {
	isUntold bool
	// firstSteps has at most two steps. Their distance says how long before the first one the program has begun.
	firstSteps []uint64
}

func (t *training) hear(step uint64) {
	t.isUntold = true
	isNext := len(t.firstSteps) == 0 || len(t.firstSteps) == 1 && step > t.firstSteps[0]
	if step > 0 && isNext {
		t.firstSteps = append(t.firstSteps, step)
	}
}

func (t *training) tell(p *logv1.Progressed) {
	p.HasTrained, p.FirstSteps, t.isUntold = t.isUntold, slices.Clone(t.firstSteps), false
}

// HearTraining takes in that a sign of progress is one of training. step is 0 if it is not known. The controllers must
// have feature level 11.
func (w *Watch) HearTraining(name string, step uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.attempts[name]; a != nil {
		a.training.hear(step)
	}
}

// Flush reports an attempt's training now, instead of within a minute.
func (w *Watch) Flush(ctx context.Context, name string) {
	w.mu.Lock()
	if a := w.attempts[name]; a != nil && a.training.isUntold {
		a.untold, a.toldAt = true, 0
	}
	w.mu.Unlock()
	w.look(ctx)
}
