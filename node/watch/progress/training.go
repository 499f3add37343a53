package progress

import (
	"context"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// training is what an attempt's signs say about training, as opposed to mere life.
type training struct {
	isUntold bool
	// firstSteps has at most two steps. Their distance says how long before the first one the program has begun.
	firstSteps []uint64
	// hasToldFirstStep is set once a report has had one of them.
	hasToldFirstStep bool
	// finiteLoss is nil once it is told. stepsSinceLoss counts the signs after it.
	finiteLoss     *apiv1.FiniteLoss
	stepsSinceLoss int
	// hurryAfter is when the next report may come early.
	hurryAfter time.Duration
}

func (t *training) hear(step uint64) {
	t.isUntold = true
	t.stepsSinceLoss++
	isNext := len(t.firstSteps) == 0 || len(t.firstSteps) == 1 && step > t.firstSteps[0]
	if step > 0 && isNext {
		t.firstSteps = append(t.firstSteps, step)
	}
}

// hurry reports, at most once a minute, that the losses have stopped and the last one is untold. Retention needs it before the
// next saves replace the last sound one. The first step is urgent too, because a drill stops a program that starts over.
func (t *training) hurry(now time.Duration) bool {
	if len(t.firstSteps) > 0 && !t.hasToldFirstStep {
		return true
	}
	haveLossesStopped := t.stepsSinceLoss > 1 // A step is heard before its loss.
	if t.finiteLoss == nil || !haveLossesStopped || now < t.hurryAfter {
		return false
	}
	t.hurryAfter = now + tellEvery
	return true
}

func (t *training) tell(p *logv1.Progressed) {
	t.hasToldFirstStep = len(t.firstSteps) > 0
	p.FiniteLoss, t.finiteLoss = t.finiteLoss, nil
	p.HasTrained, p.FirstSteps, t.isUntold = t.isUntold, slices.Clone(t.firstSteps), false
}

// HearTraining takes in that a sign of progress is one of training. step is 0 if it is not known.
func (w *Watch) HearTraining(name string, step uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.attempts[name]; a != nil {
		a.training.hear(step)
	}
}

// HearFiniteLoss takes in that a training had not diverged at a step.
func (w *Watch) HearFiniteLoss(name string, loss *apiv1.FiniteLoss) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a := w.attempts[name]; a != nil {
		a.training.finiteLoss, a.training.stepsSinceLoss = loss, 0
	}
}

// Flush reports an attempt's training now, instead of within a minute.
func (w *Watch) Flush(ctx context.Context, name string) {
	w.mu.Lock()
	if a := w.attempts[name]; a != nil && a.training.isUntold {
		a.untold, a.isFlushed, a.toldAt = true, true, 0
	}
	w.mu.Unlock()
	w.look(ctx)
}
