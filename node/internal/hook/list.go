package hook

import (
	"context"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// List passes each event to its hooks in order. Hook describes the events.
type List []Hook

// Ordered calls each Hook.Ordered.
func (l List) Ordered(ctx context.Context, attempt Attempt) {
	for _, h := range l {
		if h.Ordered != nil {
			h.Ordered(ctx, attempt)
		}
	}
}

// StepPrepared calls each Hook.StepPrepared.
func (l List) StepPrepared(ctx context.Context, step *nodev1.StepRecord) {
	for _, h := range l {
		if h.StepPrepared != nil {
			h.StepPrepared(ctx, step)
		}
	}
}

// StepEnded calls each Hook.StepEnded.
func (l List) StepEnded(step Step) {
	for _, h := range l {
		if h.StepEnded != nil {
			h.StepEnded(step)
		}
	}
}

// BeforeStepReport calls each Hook.BeforeStepReport.
func (l List) BeforeStepReport(ctx context.Context, step Step) {
	for _, h := range l {
		if h.BeforeStepReport != nil {
			h.BeforeStepReport(ctx, step)
		}
	}
}

// Ending calls each Hook.Ending.
func (l List) Ending(attempt Attempt) {
	for _, h := range l {
		if h.Ending != nil {
			h.Ending(attempt)
		}
	}
}

// BeforeCleanup calls each Hook.BeforeCleanup.
func (l List) BeforeCleanup(ctx context.Context, attempt Attempt) {
	for _, h := range l {
		if h.BeforeCleanup != nil {
			h.BeforeCleanup(ctx, attempt)
		}
	}
}

// AfterCleanup calls each Hook.AfterCleanup.
func (l List) AfterCleanup(ctx context.Context, attempt Attempt) {
	for _, h := range l {
		if h.AfterCleanup != nil {
			h.AfterCleanup(ctx, attempt)
		}
	}
}

// Forgotten calls each Hook.Forgotten.
func (l List) Forgotten(attempt Attempt) {
	for _, h := range l {
		if h.Forgotten != nil {
			h.Forgotten(attempt)
		}
	}
}
