package node

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/clustertime"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/jobwatch"
	"github.com/muster-hpc/muster/node/internal/members"
	"github.com/muster-hpc/muster/node/notice"
)

// showMembers keeps the members file of a job with replica groups current. a.mu is held.
func (a *Agent) showMembers(at *attempt, order *nodev1.DesiredAttempt) {
	job := order.GetJob()
	if job.GetSpec().GetRecovery().GetGroupSize() == 0 || at.shownGeneration != nil && *at.shownGeneration == order.GetGeneration() {
		return
	}
	at.shownGeneration = new(order.GetGeneration())
	path := a.records.noticeFile(job.GetId(), order.GetFence().GetAttempt()) + environ.MembersSuffix
	a.records.write("cannot write a job's members file", job.GetId(), func() error {
		data, err := members.Encode(order)
		if err != nil {
			return err
		}
		return notice.WriteFile(path, job.GetOwner().GetUid(), job.GetOwner().GetGid(), data)
	})
}

// never is a time that does not come.
const never = 10 * 365 * 24 * time.Hour

// giveNotice writes down that an attempt is about to be ended, or that it is not any more, and sees to the job's warning signal: it comes as long
// before the end as the job asked for, or at once if the end is closer. a.mu is held.
func (a *Agent) giveNotice(at *attempt, order *nodev1.DesiredAttempt) {
	n, wait := notice.InForce(order, clustertime.Now())
	if wait > 0 {
		if at.limitTimer != nil {
			at.limitTimer.Stop()
		}
		at.limitTimer = time.AfterFunc(wait, a.work.Notify)
	}
	if proto.Equal(at.notice, n) {
		return
	}
	job, path := order.GetJob(), a.records.noticeFile(order.GetJob().GetId(), order.GetFence().GetAttempt())
	at.notice, at.signalAt = n, a.boot()+never
	if n == nil {
		a.log.Info("a job's termination notice was withdrawn", "job", job.GetId())
		a.records.write("cannot remove a withdrawn notice file", job.GetId(), func() error { return notice.Withdraw(path) })
	} else {
		a.log.Info("a job has a termination notice", "job", job.GetId(), "at", clustertime.ToLocal(notice.End(n)), "why", n.GetSentence())
		a.records.write("cannot deliver a job's termination notice", job.GetId(), func() error {
			return notice.Write(path, job.GetOwner().GetUid(), job.GetOwner().GetGid(), n)
		})
		// Without any lead, the signal would race with the SIGTERM that ends the job.
		lead := time.Duration(max(job.GetSpec().GetWarnSignal().GetLeadS(), 1)) * time.Second
		isOfLimit := order.GetNotice() == nil // The supervisors send that signal anyway.
		if !isOfLimit && !notice.ReplacesOwnSignal(n, job.GetSpec().GetWarnSignal()) {
			at.signalAt = a.boot() + max(0, time.Until(clustertime.ToLocal(notice.End(n)))-lead)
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

// noticeWarning is the signal because of a notice, as a warning of the supervisor; nil if there is none for the step. a.mu is held.
func (a *Agent) noticeWarning(s *step) *supervisorv1.Warning {
	at, w := a.attempts[s.key], s.record.GetOrder().GetJob().GetSpec().GetWarnSignal()
	if at == nil || at.signalAt == 0 || s.startNS == 0 || w == nil || !s.getsJobsSignal() {
		return nil
	}
	after := max(at.signalAt-time.Duration(s.startNS)-s.halt.stood, time.Millisecond)
	return s.newWarning(noticesWarning, w, after)
}

// unprepared reports that the node can't take part in an attempt, for a reason that is not a step's.
func (a *Agent) unprepared(ctx context.Context, order *nodev1.DesiredAttempt, why error) {
	a.append(ctx, &logv1.TaskReport{JobId: order.GetJob().GetId(), Fence: order.GetFence(),
		Event: &logv1.TaskReport_PrepareFailed{PrepareFailed: &logv1.PrepareFailed{Sentence: clip(why.Error()), StorageFault: faultToReport(order, why)}}})
	a.news.Notify()
}

func (a *Agent) noticeHook() hook.Hook {
	return hook.Hook{
		Ordered: func(_ context.Context, event hook.Attempt) {
			at := a.attempts[keyOf(event.Job, event.Fence)]
			a.giveNotice(at, event.Order)
			a.showMembers(at, event.Order)
			a.orderGrace(at, at.notice)
		},
		Forgotten: func(event hook.Attempt) {
			if at := a.attempts[keyOf(event.Job, event.Fence)]; at != nil && at.limitTimer != nil {
				at.limitTimer.Stop()
			}
			path := a.records.noticeFile(event.Job, event.Fence.GetAttempt())
			a.records.write("cannot remove the notice file of a finished job", event.Job, func() error {
				return errors.Join(notice.Withdraw(path), notice.Withdraw(path+environ.MembersSuffix), notice.Withdraw(path+jobwatch.OffsetsSuffix))
			})
		},
	}
}
