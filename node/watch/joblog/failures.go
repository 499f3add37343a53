package joblog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/watch/trainlog"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file reports each failure once. The attempt may go on after it: the controllers may only warn, or end one srun.

// matchPause is the least time between two reports of the failure pattern, unless a step begins in between.
const matchPause = time.Minute

// provesFailure allows for another job's NaN among the sound lines of a file to which both append.
func (s reading) provesFailure() bool {
	mayBeShared := s.file.MayBeShared || s.file.found != nil && s.file.found.keepsContent
	if s.Failure == nil || !mayBeShared || !s.Failure.IsContradicted {
		return s.Failure != nil
	}
	return s.Failure.IsFinal && !s.file.sharing.hasOtherWriters
}

// reportFailures reports at most one divergence and one failure line of a round, the earlier one first.
func (r *reporter) reportFailures(ctx context.Context, all []reading) (hasFailed bool) {
	var diverged, matched reading
	for _, s := range all {
		if s.provesFailure() && isLater(s.Failure, diverged.Failure) {
			diverged = s
		}
		if s.Match != nil && isLater(s.Match, matched.Match) && time.Since(r.matchedAt) >= matchPause {
			matched = s
		}
	}
	var failures []*apiv1.BadOutput
	if matched.Match != nil {
		failures, r.matchedAt = append(failures, r.describeFailure(matched.file, matched.Match, true)), time.Now()
	}
	if diverged.Failure != nil {
		failures = append(failures, r.describeFailure(diverged.file, diverged.Failure, false))
		muteCopies(diverged, all)
	}
	if len(failures) == 0 {
		return false
	}
	slices.SortStableFunc(failures, func(a, b *apiv1.BadOutput) int { return cmp.Compare(a.GoodStep, b.GoodStep) })
	for _, bad := range failures {
		r.cfg.Failed(ctx, bad)
	}
	for _, s := range all {
		s.file.hasReported = true
	}
	return true
}

// isLater reports whether a failure has a later good step than another, which may be nil.
func isLater(f, other *trainlog.Failure) bool { return other == nil || f.Good.Step > other.Good.Step }

// muteCopies mutes the files that may show the same divergence, now or late. Those of another srun cannot.
func muteCopies(diverged reading, all []reading) {
	isOver := map[*trainlog.Scanner]bool{}
	for _, s := range all {
		if s.Failure != nil && s.Failure.IsOver {
			isOver[s.file.scanner] = true
		}
	}
	for _, s := range all {
		mayBeCopy := s.file.step() == diverged.file.step() || s.file.isScripts() || diverged.file.isScripts()
		if mayBeCopy && !isOver[s.file.scanner] {
			s.file.scanner.Mute(*diverged.Failure)
		}
	}
}

// beginStep takes in that a step is about to start. What was reported so far is not about its training.
func (r *reporter) beginStep(sources []*file, step uint32) {
	r.matchedAt = time.Time{}
	for _, f := range sources {
		if f.step() == step || f.isScripts() || f.isDone {
			f.scanner.NoteNextTraining()
			f.errorTime = time.Time{}
		}
		if f.isScripts() && f.scanner.DismissBurst() {
			if !f.scanner.HasSeenLiveTraining() { // Otherwise the burst may be a later stage that has crashed at once.
				f.errorsFrom = f.beforeTraining
			}
			f.scanner.EndPassage()
		}
	}
}

func (r *reporter) describeFailure(f *file, failure *trainlog.Failure, isFailureLine bool) *apiv1.BadOutput {
	good := failure.Good
	if good.Time.IsZero() && r.last.file != nil && r.last.file.scanner != f.scanner {
		good = r.last.file.scanner.Good()
	}
	if good.Time.IsZero() && isFailureLine {
		good.Time = f.lastReadAt
	}
	bad := &apiv1.BadOutput{GoodStep: good.Step, Message: failure.Message, IsFailureLine: isFailureLine}
	if r.cfg.Stepped != nil && !f.isScripts() {
		bad.StepId = new(f.step())
	}
	if !good.Time.IsZero() {
		bad.GoodTime = timestamppb.New(good.Time)
	}
	if good.Step > 0 {
		bad.Message += fmt.Sprintf("; the last good step was %d", good.Step)
	}
	return bad
}
