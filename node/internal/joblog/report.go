package joblog

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/trainlog"
	"github.com/muster-hpc/muster/ops/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reporter makes one report of what all files have shown in a round. Many are copies of each other.
type reporter struct {
	cfg    Config
	warned []apiv1.AttemptWarning_Kind
	// isMute withholds progress, which would start a fatal timeout, until release 0.10 would have seen some too.
	// Otherwise an upgrade could end a job that has run for weeks at its next evaluation.
	isMute bool
	// first is the scanner that has shown the first progress; toldSteps counts its first steps that were reported.
	first     *trainlog.Scanner
	toldSteps int
	// last has shown the latest progress.
	last  reading
	doubt doubt
	// matchedAt is when a match of the failure pattern was last reported.
	matchedAt time.Time
	// toldEnd is the last end of a training that was reported.
	toldEnd trainlog.Extent
}

// reading is a summary with a file of its scanner.
type reading struct {
	trainlog.Summary
	file *file
}

// reportRound takes the heartbeats' source, and after it the files.
func (r *reporter) reportRound(ctx context.Context, sources []*file, hasOutput, isLast bool) {
	var all, stepped []reading
	var warning string
	files := sources[1:]
	for i, f := range slices.Backward(sources) {
		s := reading{f.scanner.Summarize(), f} // A shared scanner has nothing to say the second time.
		if isOver := isLast || f.hasEnded && f.isDone; isOver && s.Failure == nil {
			s.Failure = f.scanner.UnhealedNaN()
		}
		if isFile := i > 0; isFile && s.Losses != nil && f.scanner.HasTrained() {
			r.cfg.Losses(s.Losses)
		}
		if r.doubt.hold(s) {
			s.Summary = trainlog.Summary{Match: s.Match}
		}
		all = append(all, s)
		switch isHeartbeats := i == 0; {
		case isHeartbeats: // Each was a sign of progress when it came.
			r.reportFiniteLoss(s)
		case s.HasStepped:
			stepped = append(stepped, s)
		}
		if s.HasOtherBar {
			r.cfg.Worked()
		}
		if s.Warning != "" {
			warning = s.Warning
		}
	}
	if held, isDue := r.doubt.settle(sources, isLast); isDue {
		all, r.doubt.held = append(all, held), reading{}
	}
	if hasFailed := r.reportFailures(ctx, all); hasFailed {
		warning = ""
	}
	if warning != "" {
		r.warn(ctx, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, warning)
	}
	if r.cfg.IsFirstNode && slices.ContainsFunc(files, func(f *file) bool { return f.hasNamedFormat }) {
		r.isMute = false
	}
	isTimed := !r.isMute && slices.ContainsFunc(files, hasTrained)
	switch {
	case len(stepped) > 0 && !r.isMute:
		slices.Reverse(stepped) // The script's file has all streams in their order, so it wins a tie.
		r.reportProgress(stepped)
	case hasOutput && r.cfg.IsSilenceFatal && isTimed:
		r.cfg.Progressed(r.last.Step, trainlog.ToMicros(r.last.Loss))
	}
}

func hasTrained(f *file) bool { return f.hasNamedFormat || f.scanner.HasTrained() }

func (r *reporter) reportProgress(stepped []reading) {
	best, finite, first := stepped[0], stepped[0], stepped[0].file.scanner
	for _, s := range stepped {
		if s.Step > best.Step || s.Step == best.Step && best.Loss == nil {
			best = s
		}
		if s.FiniteStep > finite.FiniteStep {
			finite = s
		}
		if len(s.file.scanner.FirstSteps()) > len(first.FirstSteps()) {
			first = s.file.scanner
		}
	}
	if r.first == nil {
		r.first = first
	}
	for _, step := range r.first.FirstSteps()[r.toldSteps:] {
		r.cfg.Trained(step)
		r.toldSteps++
	}
	isLateCopy := best.Step > 0 && best.Step == r.last.Step && best.Loss != nil && r.last.Loss != nil &&
		*best.Loss == *r.last.Loss && best.file.scanner != r.last.file.scanner
	if isLateCopy {
		return
	}
	r.cfg.Trained(0)
	r.reportFiniteLoss(finite)
	r.last = best
	r.cfg.Progressed(best.Step, trainlog.ToMicros(best.Loss))
}

func (r *reporter) reportFiniteLoss(finite reading) {
	if finite.FiniteStep > 0 {
		r.cfg.FiniteLoss(&apiv1.FiniteLoss{Step: finite.FiniteStep, Time: timestamppb.New(clustertime.Now())})
		for range min(finite.StepsWithoutLoss, 2) { // Two show that the losses have stopped.
			r.cfg.Trained(0)
		}
	}
}

func (r *reporter) warnUnread(ctx context.Context, cause error) {
	r.warn(ctx, apiv1.AttemptWarning_KIND_UNREAD_OUTPUT, "some output was not checked for progress and failures: "+cause.Error())
}

func (r *reporter) warn(ctx context.Context, kind apiv1.AttemptWarning_Kind, message string) {
	if !slices.Contains(r.warned, kind) {
		r.warned = append(r.warned, kind)
		r.cfg.Warn(ctx, &apiv1.AttemptWarning{Kind: kind, Message: message})
	}
}
