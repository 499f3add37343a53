package node

import (
	"context"
	"slices"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/notices"
	"github.com/muster-hpc/muster/node/internal/timing"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file connects package notices.

// newNoticeHook passes an attempt's notice on to its files and its supervisors.
func newNoticeHook(writer notices.Writer, attempts *attemptTable) hook.Hook {
	update := func(_ context.Context, event hook.Attempt) {
		at := attempts.all[workorder.NewKey(event.Job, event.Fence)]
		hasSignalMoved := writer.Update(&at.notices, event.Order)
		for _, s := range at.steps {
			if s.phase.IsOver() || workorder.IsSparedNotices(s.record.GetOrder()) {
				continue
			}
			s.runner.SetNotice(at.notices.Given())
			if hasSignalMoved {
				s.resendTiming()
			}
		}
	}
	forget := func(event hook.Attempt) {
		var state *notices.State
		if at := attempts.all[workorder.NewKey(event.Job, event.Fence)]; at != nil {
			state = &at.notices
		}
		writer.Forget(state, event.Job, event.Fence.GetAttempt())
	}
	return hook.Hook{Ordered: update, Forgotten: forget}
}

// noteExitOnNotice reports whether the end of the job's program is its exit in answer to a notice, and remembers that. Such an exit code says
// only that the job has saved, also to controllers that lose the notice in a restore. Agent.mu is held.
func (at *attempt) noteExitOnNotice() bool {
	hasGracePeriod := at.notices.Given().GetGraceS() > 0
	isPreemption := at.notices.Given().GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
	if hasGracePeriod && (isPreemption || at.notices.Given().GetSaved() || at.gotOwnSignalOfNotice()) {
		at.record.LeftOnNotice = true
	}
	return at.record.GetLeftOnNotice()
}

// gotOwnSignalOfNotice reports whether a step that has ended got the job's --signal because of a notice.
func (at *attempt) gotOwnSignalOfNotice() bool {
	for _, s := range at.steps {
		if slices.Contains(s.final.GetWarned(), timing.NoticeWarning) {
			return true
		}
	}
	return false
}
