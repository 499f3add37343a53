package joblog

import (
	"context"
	"fmt"
	"math"
	"slices"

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
}

// reading is a summary with a file of its scanner.
type reading struct {
	trainlog.Summary
	file *file
}

func (r *reporter) reportRound(ctx context.Context, files []*file, hasOutput, isLast bool) (hasFailed bool) {
	var stepped []reading
	var failed reading
	var warning string
	for _, f := range slices.Backward(files) {
		s := reading{f.scanner.Summarize(), f} // A shared scanner has nothing to say the second time.
		if isOver := isLast || f.hasEnded && f.isDone; isOver && s.Failure == nil {
			s.Failure = f.scanner.UnhealedNaN()
		}
		if r.doubt.hold(s) {
			continue
		}
		if s.HasStepped {
			stepped = append(stepped, s)
		}
		if s.HasOtherBar {
			r.cfg.Worked()
		}
		if s.Warning != "" {
			warning = s.Warning
		}
		if s.provesFailure() && (failed.Failure == nil || s.Failure.Good.Step > failed.Failure.Good.Step) {
			failed = s
		}
	}
	if held, isDue := r.doubt.settle(files, isLast); isDue && failed.Failure == nil {
		failed = held
	}
	if failed.Failure != nil {
		r.cfg.Failed(ctx, r.describeFailure(failed))
		return true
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
		r.cfg.Progressed(r.last.Step, toMicros(r.last.Loss))
	}
	return false
}

func hasTrained(f *file) bool { return f.hasNamedFormat || f.scanner.HasTrained() }

// provesFailure allows for another job's NaN among the sound lines of a file to which both append.
func (s reading) provesFailure() bool {
	mayBeShared := s.file.found != nil && s.file.found.keepsContent
	return s.Failure != nil && !(mayBeShared && s.Failure.IsContradicted)
}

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
	if finite.FiniteStep > 0 {
		r.cfg.FiniteLoss(&apiv1.FiniteLoss{Step: finite.FiniteStep, Time: timestamppb.New(clustertime.Now())})
		for range min(finite.StepsWithoutLoss, 2) { // Two show that the losses have stopped.
			r.cfg.Trained(0)
		}
	}
	r.last = best
	r.cfg.Progressed(best.Step, toMicros(best.Loss))
}

func toMicros(loss *float64) *int64 {
	if loss == nil {
		return nil
	}
	const maxLoss = 1e12 // Its millionths fit into 64 bits.
	return new(int64(math.Round(max(-maxLoss, min(*loss, maxLoss)) * 1e6)))
}

func (r *reporter) describeFailure(s reading) *apiv1.BadOutput {
	good := s.Failure.Good
	if good.Time.IsZero() && r.last.file != nil && r.last.file.scanner != s.file.scanner {
		good = r.last.file.scanner.Good()
	}
	if good.Time.IsZero() && s.Failure.IsMatch {
		good.Time = s.file.lastReadAt
	}
	bad := &apiv1.BadOutput{GoodStep: good.Step, Message: s.Failure.Message}
	if !good.Time.IsZero() {
		bad.GoodTime = timestamppb.New(good.Time)
	}
	if good.Step > 0 {
		bad.Message += fmt.Sprintf("; the last good step was %d", good.Step)
	}
	return bad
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
