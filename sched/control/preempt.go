package control

import (
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// telling are the commands that tell victims to make way, and the job for which each does. Who was told already is not told again.
func (p *planning) telling(v *fsm.View, d *sched.Decisions) (commands []*logv1.Command, jobs []sched.JobID) {
	for _, decision := range d.Preemptions {
		by := uint32(decision.Job)
		for _, victim := range decision.Victims {
			id := uint32(victim)
			a := v.Attempt(id, v.Job(id).GetStatus().GetAttempt())
			if a == nil || records.NoticeOf(a) != nil || !liveness.IsLive(a) {
				continue
			}
			y := p.mirror.Rules().Yield(a)
			if y == nil || y.Suspends {
				continue
			}
			notice := &logv1.NoticeAttempt{
				JobId: id, Fence: a.Fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION, LeadS: y.GraceS, PreemptedBy: by,
				Sentence: describePreemption(v, id, by), Leaving: nodesToGiveUp(v, a, decision.Nodes),
			}
			if len(notice.Leaving) > 0 {
				notice.Sentence += fmt.Sprintf("; it gives up %d of its nodes and restarts on the others", len(notice.Leaving))
			}
			commands = append(commands, &logv1.Command{Op: &logv1.Command_NoticeAttempt{NoticeAttempt: notice}})
			jobs = append(jobs, decision.Job)
		}
	}
	return commands, jobs
}

// describePreemption is written to the victim's output, where no later check could hide a private job.
func describePreemption(v *fsm.View, victim, by uint32) string {
	if v.Settings().GetPrivateJobs() {
		return fmt.Sprintf("job %d is preempted by a job that has precedence", victim)
	}
	return fmt.Sprintf("job %d is preempted by job %d, which has precedence", victim, by)
}

// noticed returns the command that ends an attempt which was told that it will be, when its time is over or it said that everything is saved;
// before that nil and when to look again. If the job for which it was to make way does not need its nodes any more, the notice is taken back.
func noticed(v *fsm.View, a *apiv1.Attempt, at time.Time) (*logv1.Command, time.Duration) {
	n := records.NoticeOf(a)
	if n == nil {
		return nil, barrierIdle
	}
	if n.ForJob != 0 && !launch.Waits(v, n.ForJob) {
		return withdrawing(a, n), 0
	}
	if wait := n.Time.AsTime().Add(time.Duration(n.LeadS) * time.Second).Sub(at); wait > 0 && !n.Saved {
		return nil, wait
	}
	return &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
		JobId: a.JobId, Fence: a.Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, Sentence: n.Sentence, PreemptedBy: n.ForJob}}}, 0
}

// withdrawing is the command that takes a notice back.
func withdrawing(a *apiv1.Attempt, n *apiv1.Notice) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_NoticeAttempt{NoticeAttempt: &logv1.NoticeAttempt{
		JobId: a.JobId, Fence: a.Fence, Cause: n.Cause, PreemptedBy: n.ForJob, Withdraw: true}}}
}
