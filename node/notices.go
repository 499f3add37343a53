package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/members"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/watch/jobwatch"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// notices is the hook that tells a job when it is about to be ended, and which of its replica groups run. It changes
// what steps tell their supervisors, so it stays in this package and runs under Agent.mu.
type notices struct {
	find      func(attemptKey) *attempt
	reconcile func()
	boot      func() time.Duration
	records   recordStore
	log       *slog.Logger
}

// noticeState is what an attempt has been told. Only the notices hook changes it.
type noticeState struct {
	// given is the notice that the tasks were given last; nil if none holds.
	given *apiv1.Notice
	// signalAt is when the warning signal of a notice is due, on the boot-time clock; 0 if there never was a notice.
	signalAt time.Duration
	// limitTimer wakes the agent for the notice of the time limit; nil if the attempt gets none.
	limitTimer *time.Timer
	// shownGeneration is that of the members file; nil before this agent has written it.
	shownGeneration *uint32
}

func newNoticeHook(a *Agent) hook.Hook {
	h := notices{
		find:      func(key attemptKey) *attempt { return a.attempts[key] },
		reconcile: a.work.Notify, boot: a.boot, records: a.records, log: a.log,
	}
	return hook.Hook{Ordered: h.update, Forgotten: h.forget}
}

func (h notices) update(_ context.Context, event hook.Attempt) {
	at := h.find(keyOf(event.Job, event.Fence))
	h.giveNotice(at, event.Order)
	h.showMembers(at, event.Order)
	at.orderGrace(at.notices.given)
}

// forget removes an attempt's notice file, and the files that are named after it.
func (h notices) forget(event hook.Attempt) {
	if at := h.find(keyOf(event.Job, event.Fence)); at != nil && at.notices.limitTimer != nil {
		at.notices.limitTimer.Stop()
	}
	path := h.records.noticeFile(event.Job, event.Fence.GetAttempt())
	h.records.write("cannot remove the notice file of a finished job", event.Job, func() error {
		return errors.Join(
			notice.Remove(path),
			notice.Withdraw(path+environ.MembersSuffix),
			notice.Withdraw(path+jobwatch.OffsetsSuffix),
		)
	})
}

// never is a time that does not come.
const never = 10 * 365 * 24 * time.Hour

// giveNotice writes down that an attempt is about to be ended, or that it is not any more, and sees to the job's
// warning signal: it comes as long before the end as the job asked for, or at once if the end is closer.
func (h notices) giveNotice(at *attempt, order *nodev1.DesiredAttempt) {
	n, wait := notice.InForce(order, clustertime.Now())
	if wait > 0 {
		if at.notices.limitTimer != nil {
			at.notices.limitTimer.Stop()
		}
		at.notices.limitTimer = time.AfterFunc(wait, h.reconcile)
	}
	if proto.Equal(at.notices.given, n) {
		return
	}
	job, path := order.GetJob(), h.records.noticeFile(order.GetJob().GetId(), order.GetFence().GetAttempt())
	at.notices.given, at.notices.signalAt = n, h.boot()+never
	write, withdraw := notice.Write, notice.Withdraw
	if watchesNotice(order) {
		write, withdraw = notice.WriteWatched, notice.WithdrawWatched
	}
	if n == nil {
		h.log.Info("a job's termination notice was withdrawn", "job", job.GetId())
		h.records.write("cannot remove a withdrawn notice file", job.GetId(), func() error { return withdraw(path) })
	} else {
		h.log.Info("a job has a termination notice", "job", job.GetId(), "at", clustertime.ToLocal(notice.End(n)), "why", n.GetSentence())
		h.records.write("cannot deliver a job's termination notice", job.GetId(), func() error {
			return write(path, job.GetOwner().GetUid(), job.GetOwner().GetGid(), n)
		})
		// Without any lead, the signal would race with the SIGTERM that ends the job.
		lead := time.Duration(max(job.GetSpec().GetWarnSignal().GetLeadS(), 1)) * time.Second
		isOfLimit := order.GetNotice() == nil // The supervisors send that signal anyway.
		if !isOfLimit && !notice.ReplacesOwnSignal(n, job.GetSpec().GetWarnSignal()) {
			at.notices.signalAt = h.boot() + max(0, time.Until(clustertime.ToLocal(notice.End(n)))-lead)
		}
	}
	if job.GetSpec().GetWarnSignal() == nil {
		return
	}
	for _, s := range at.steps {
		s.newLimit = true
		s.kick.Notify()
	}
}

// finishedRunsLevel is the feature level from which controllers ask whether a job has looked at its notice, and whether its
// output ends with its first error.
const finishedRunsLevel = 13

func watchesNotice(order *nodev1.DesiredAttempt) bool {
	return order.GetFeatureLevel() >= finishedRunsLevel && policy.Applies(order.GetJob().GetSpec())
}

// findNoticeSight is for a step that is over.
func (a *Agent) findNoticeSight(s *step) apiv1.NoticeSight {
	a.mu.Lock()
	order := s.record.GetOrder()
	a.mu.Unlock()
	if !watchesNotice(order) {
		return apiv1.NoticeSight_NOTICE_SIGHT_UNSPECIFIED
	}
	sight := notice.FindSight(a.records.noticeFile(s.key.job, order.GetFence().GetAttempt()))
	if hasReadOnlyMount := len(order.GetSteps()[0].GetStep().GetContainers()) > 0; hasReadOnlyMount {
		return max(sight, apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN)
	}
	return sight
}

// showMembers keeps the members file of a job with replica groups current.
func (h notices) showMembers(at *attempt, order *nodev1.DesiredAttempt) {
	job := order.GetJob()
	isCurrent := at.notices.shownGeneration != nil && *at.notices.shownGeneration == order.GetGeneration()
	if job.GetSpec().GetRecovery().GetGroupSize() == 0 || isCurrent {
		return
	}
	at.notices.shownGeneration = new(order.GetGeneration())
	path := h.records.noticeFile(job.GetId(), order.GetFence().GetAttempt()) + environ.MembersSuffix
	h.records.write("cannot write a job's members file", job.GetId(), func() error {
		data, err := members.Encode(order)
		if err != nil {
			return err
		}
		return notice.WriteFile(path, job.GetOwner().GetUid(), job.GetOwner().GetGid(), data)
	})
}

// noticeWarning is the signal because of a notice, as a warning of the supervisor; nil if there is none for the step.
// Agent.mu is held.
func (at *attempt) noticeWarning(s *step) *supervisorv1.Warning {
	w := s.record.GetOrder().GetJob().GetSpec().GetWarnSignal()
	if at == nil || at.notices.signalAt == 0 || s.startNS == 0 || w == nil || !s.getsJobsSignal() {
		return nil
	}
	after := max(at.notices.signalAt-time.Duration(s.startNS)-s.halt.stood, time.Millisecond)
	return s.newWarning(noticesWarning, w, after)
}
