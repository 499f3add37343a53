package joblog

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reporter makes one report of what all files have shown in a round. Many are copies of each other.
type reporter struct {
	cfg    Config
	warned []apiv1.AttemptWarning_Kind
	// isMute withholds progress, which would start a fatal timeout, until release 0.10 would have seen some too.
	// Otherwise an upgrade could end a job that has run for weeks at its next evaluation.
	isMute bool
	// first has shown the first progress; toldSteps counts its first steps that were reported.
	first     *file
	toldSteps int
	// trainingSteps are the job steps whose own output or heartbeats have shown a training, the latest last.
	trainingSteps []uint32
	// last has shown the latest progress.
	last reading
	// matchedAt is when a match of the failure pattern was last reported.
	matchedAt time.Time
	// toldEnd is the last end of a training that was reported.
	toldEnd trainlog.Extent
	// steppedAt is the time of the last round.
	steppedAt time.Time
}

// reading is a summary with a file of its scanner.
type reading struct {
	trainlog.Summary
	file *file
}

// reportRound takes the heartbeats' source, and after it the files.
func (r *reporter) reportRound(ctx context.Context, sources, printed []*file, isLast bool) {
	var all, stepped []reading
	var warning string
	files := sources[1:]
	runsGroup := r.runsGroup(files)
	isOwn := func(f *file) bool { return !f.isScripts() || !runsGroup }
	for i, f := range slices.Backward(sources) {
		s := reading{f.scanner.Summarize(), f} // A shared scanner has nothing to say the second time.
		if isFile := i > 0; isFile && s.Losses != nil && f.scanner.HasTrained() {
			r.cfg.Losses(s.Losses)
		}
		all = append(all, s)
		switch isHeartbeats := i == 0; {
		case isHeartbeats: // Each was a sign of progress when it came.
			r.reportFiniteLoss(s)
		case s.HasStepped && isOwn(f):
			stepped = append(stepped, s)
		}
		if s.HasOtherBar {
			r.cfg.Worked()
		}
		if s.Warning != "" {
			warning = s.Warning
		}
	}
	dismissOlderLogs(all, files)
	for i, s := range all {
		if isOver := isLast || s.file.isOver(); isOver && s.Failure == nil {
			all[i].Failure = s.file.scanner.UnhealedNaN()
		}
	}
	if hasFailed := r.reportFailures(ctx, all); hasFailed {
		warning = ""
	}
	if r.cfg.IsFirstNode && slices.ContainsFunc(files, func(f *file) bool { return f.hasNamedFormat }) {
		r.isMute = false
	}
	if !r.isMute {
		r.reportFirstSteps(files)
	}
	isTimed := !r.isMute && slices.ContainsFunc(files, hasTrained)
	switch {
	case len(stepped) > 0 && !r.isMute:
		slices.Reverse(stepped) // The script's file has all streams in their order, so it wins a tie.
		r.reportProgress(stepped)
	case slices.ContainsFunc(printed, isOwn) && r.cfg.IsSilenceFatal && isTimed:
		r.cfg.Progressed(r.last.Step, r.last.Loss)
	}
	if warning != "" { // The controllers judge it by the losses before it.
		r.warn(ctx, apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, warning)
	}
}

// runsGroup reports whether a replica group runs here that shows its own steps. The script's output has those of all groups.
func (r *reporter) runsGroup(files []*file) bool {
	isOfStep := func(f *file) bool { return !f.isScripts() && !f.hasEnded }
	return r.cfg.Spec.GetRecovery().GetGroupSize() > 0 && len(r.trainingSteps) > 0 && slices.ContainsFunc(files, isOfStep)
}

func hasTrained(f *file) bool { return f.hasNamedFormat || f.scanner.HasTrained() }

func (r *reporter) reportProgress(stepped []reading) {
	best, finite := stepped[0], stepped[0]
	for _, s := range stepped {
		if s.Step > best.Step || s.Step == best.Step && best.Loss == nil {
			best = s
		}
		if s.FiniteStep > finite.FiniteStep {
			finite = s
		}
	}
	isLateCopy := best.Step > 0 && best.Step == r.last.Step && best.Loss != nil && r.last.Loss != nil &&
		*best.Loss == *r.last.Loss && best.file.scanner != r.last.file.scanner
	if isLateCopy {
		return
	}
	r.cfg.Trained(0)
	r.reportFiniteLoss(finite)
	r.last = best
	r.cfg.Progressed(best.Step, best.Loss)
}

func (r *reporter) reportFiniteLoss(finite reading) {
	// The losses of an older log would hide that a restart has resumed within a divergence.
	mayBeOlder := r.cfg.IsRestart && finite.file.isScripts() && finite.file.scanner.IsInDoubt()
	if finite.FiniteStep > 0 && !mayBeOlder {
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
