package prospect

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// idleCluster is one view of the state, with a planner that sees no jobs.
type idleCluster struct {
	v      *fsm.View
	mirror *mirror.Mirror
}

func newIdleCluster(v *fsm.View) *idleCluster {
	c := &idleCluster{v: v, mirror: mirror.NewIdle()}
	c.mirror.Follow(v)
	return c
}

// try plans one job. A job that only waits for a pool's machines to boot counts as starting at once.
func (c *idleCluster) try(job sched.Job, now sched.Time) sched.Forecast {
	limits := sched.DefaultLimits()
	limits.Policy = sched.FIFO // This saves the search for a later start, which costs far more than the rest.
	f := c.mirror.View().Try(now, limits, job)
	if f.Reason.Code == sched.NodesStarting {
		f.Start = now
	}
	return f
}

// interruption is what ends an attempt.
type interruption int

const (
	// byFailure may send the job back to the queue, where all rules apply and it has its whole time limit again.
	byFailure interruption = iota
	// onRequest keeps the job's nodes and its remaining time. Such a restart is exempt from the limits on the size of one job.
	onRequest
)

// planRestart says whether a running job would be placed again at once if it were interrupted. The job may be from an earlier view.
func (c *idleCluster) planRestart(job *apiv1.Job, a *apiv1.Attempt, why interruption, now sched.Time) sched.Forecast {
	waiting := c.mirror.TrialRestart(c.v, job, limitAfter(job.Status, a, why, now))
	if why == onRequest {
		inPlace := waiting
		inPlace.Keep = mirror.TrialKeep(job, a)
		if f := c.try(inPlace, now); f.Start == now {
			return f
		}
	}
	return c.try(waiting, now)
}

// limitAfter returns the time limit, in seconds, of the attempt that follows an interruption.
func limitAfter(s *apiv1.JobStatus, a *apiv1.Attempt, why interruption, now sched.Time) uint32 {
	limitS := cmp.Or(s.Cap.GetWholeLimitS(), s.TimeLimitS)
	switch {
	case limitS == fsm.Unlimited || limitS == 0:
		return limitS
	case why == byFailure:
		return limitS + s.TimeUsedS
	}
	ranS := int64(suspension.Ran(a, time.UnixMilli(int64(now))) / time.Second)
	return uint32(max(1, int64(limitS)-max(0, ranS)))
}

// runningAttempt returns the attempt of a job that runs; nil for any other job.
func runningAttempt(v *fsm.View, job *apiv1.Job) *apiv1.Attempt {
	a := v.Attempt(job.Id, job.Status.Attempt)
	if a.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return nil
	}
	return a
}

// CheckRestart says whether a job would start again if it were restarted on request; nil unless it is a running batch job.
func CheckRestart(v *fsm.View, job *apiv1.Job, now sched.Time) *apiv1.RestartCheck {
	a := runningAttempt(v, job)
	if a == nil || job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return nil
	}
	f := newIdleCluster(v).planRestart(job, a, onRequest, now)
	if f.Start == now {
		return &apiv1.RestartCheck{}
	}
	return &apiv1.RestartCheck{CauseMessage: describeCause(job, f), RemedyMessage: describeRemedy(job, f)}
}

// describeCause does not name the job, so that jobs with the same cause can be listed together.
func describeCause(job *apiv1.Job, f sched.Forecast) string {
	if f.Reason.Code == sched.ReservationDeleted {
		return fmt.Sprintf("reservation %s is gone, or no longer admits the job", job.Spec.Reservation)
	}
	return cmp.Or(f.Reason.Sentence, "the scheduler finds no nodes for it")
}

func describeRemedy(job *apiv1.Job, f sched.Forecast) string {
	const ask = "ask an operator to "
	switch f.Reason.Code {
	case sched.ReservationDeleted:
		return ask + fmt.Sprintf("provide reservation %s for user %s again", job.Spec.Reservation, job.Owner.GetUser())
	case sched.InReservation:
		return ask + fmt.Sprintf("give reservation %s more time or nodes, or to resume its nodes", job.Spec.Reservation)
	case sched.AssociationLimit, sched.QosLimit:
		return ask + "raise that limit with `sacctmgr modify`"
	case sched.Licenses:
		return ask + "add units of that licence"
	case sched.PoolUnavailable:
		return ask + "check the pool's provider (`muster pools`)"
	case sched.PartitionDown, sched.PartitionNodeLimit, sched.PartitionTimeLimit, sched.BadConstraints:
		return ask + "undo the change of the partition or its nodes"
	default:
		return ask + "resume nodes (`sinfo -R`), or to move the reservation that has them (`scontrol show reservation`)"
	}
}
