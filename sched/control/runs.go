package control

import (
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
)

const (
	// reviewRunsEvery is how soon a cap follows its cause.
	reviewRunsEvery = time.Second
	// stalledAfter is how long an interrupted job may wait unplanned before a person is told. A restart takes seconds,
	// and the replacement of a reserved node a minute or two. It is a minute more than the default of keep_nodes_s,
	// after which a job tries other nodes, and has another reason if it still waits.
	stalledAfter = 6 * time.Minute
	// planWithin is how long a new leader may take to find the expected starts again.
	planWithin = time.Minute
	// imminent is how soon maintenance must begin for the wait before it to count as planned.
	imminent = time.Hour
	// sameStart allows for the planner's rounding of an expected start.
	sameStart = time.Minute
)

// runWatch is the control loop that moves caps, warns of the end of long runs, and finds the runs that do not restart.
type runWatch struct {
	r *leaderTerm
	// book has the reservations as of bookAt.
	book   *reserve.Book
	bookAt state.Rev
	// interrupted has the runs without nodes as of seen, each with the last time at which its wait was planned.
	interrupted map[uint32]time.Time
	seen        *apiv1.Revision
}

func (r *leaderTerm) beginRuns() step {
	w := &runWatch{r: r, interrupted: map[uint32]time.Time{}}
	return func(v *fsm.View, at time.Time) []*logv1.Command {
		if !v.Bootstrapped() {
			return nil
		}
		w.followState(v)
		return slices.Concat(w.reviewRunning(v, at), w.reviewInterrupted(v, at))
	}
}

// followState reads the whole queue only once, because it may have a million jobs.
func (w *runWatch) followState(v *fsm.View) {
	if changed := v.EntriesChanged(state.EntryReservation); w.book == nil || changed != w.bookAt {
		w.book, w.bookAt = reservations.BookOf(v), changed
	}
	follow := func(job *apiv1.Job) {
		if fsm.InterruptedAttempt(v, job) != nil && w.interrupted[job.Id].IsZero() {
			w.interrupted[job.Id] = w.r.began.Add(planWithin - stalledAfter)
		}
	}
	if changes, areKnown := v.ChangedSince(w.seen); areKnown {
		for c := range changes {
			if c.Kind == state.ChangeAttempt || c.Kind == state.ChangeLedger {
				follow(v.Job(c.Job))
			}
		}
	} else {
		for job := range v.ScanActiveJobs(0) {
			follow(job)
		}
	}
	w.seen = v.Revision()
}

func (w *runWatch) reviewRunning(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	for a := range v.LiveAttempts() {
		if fsm.IsReviewDue(v, w.book, a, at) {
			commands = append(commands, reviewing(&logv1.ReviewRun{JobId: a.JobId, Attempt: a.Number}))
		}
	}
	return commands
}

func (w *runWatch) reviewInterrupted(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	for _, id := range slices.Sorted(maps.Keys(w.interrupted)) {
		job := v.Job(id)
		last := fsm.InterruptedAttempt(v, job)
		if last == nil {
			delete(w.interrupted, id)
			continue
		}
		isPlanned := w.isPlanned(v, job, last, at)
		if isPlanned {
			w.interrupted[id] = at
		}
		isOverdue := at.Sub(w.interrupted[id]) >= stalledAfter && at.Sub(restartDue(job, last)) >= stalledAfter
		if (isPlanned || isOverdue) && fsm.ChangesStall(job.Status, !isPlanned) {
			commands = append(commands, reviewing(&logv1.ReviewRun{JobId: id, Attempt: job.Status.Attempt, IsStalled: !isPlanned}))
		}
	}
	return commands
}

func reviewing(review *logv1.ReviewRun) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_ReviewRun{ReviewRun: review}}
}

// restartDue returns when a job's checks and pauses after its last run were over. Launches that have failed since then,
// and their back-off, do not put it off.
func restartDue(job *apiv1.Job, last *apiv1.Attempt) time.Time {
	due := last.EndTime.AsTime().Add(seconds(last.Diagnosis.GetDelayS()))
	if eligible := job.Status.EligibleTime.AsTime(); last.Number == job.Status.Attempt && eligible.After(due) {
		return eligible
	}
	return due
}

// isPlanned reports whether an interrupted job waits as the site or its owner has planned, and until a known time.
func (w *runWatch) isPlanned(v *fsm.View, job *apiv1.Job, last *apiv1.Attempt, at time.Time) bool {
	if job.Status.Held != 0 || job.Status.Dependency != "" {
		return false
	}
	if job.Spec.BeginTime.AsTime().After(at) {
		return true
	}
	start, isKnown := w.expectedStart(job.Id)
	missesDeadline := job.Spec.Deadline != nil && !start.Before(job.Spec.Deadline.AsTime())
	// The expected start of a job that keeps nodes is that of a restart in place. In the queue, other rules may hold it up.
	keepsNodes := last.KeepUntil != nil
	return isKnown && !missesDeadline && (wasSentToQueue(last) || !keepsNodes && waitsForCalendar(v, job, start, at))
}

func (w *runWatch) expectedStart(id uint32) (start time.Time, isKnown bool) {
	plan := w.r.told.Load()
	if plan == nil {
		return time.Time{}, false
	}
	i := slices.IndexFunc(plan.promises, func(r sched.Reservation) bool { return r.Job == sched.JobID(id) && r.Start != sched.Never })
	if i < 0 {
		return time.Time{}, false
	}
	return time.UnixMilli(int64(plan.promises[i].Start)), true
}

// wasSentToQueue reports whether an attempt was ended in order that its job waits: by a preemption, maintenance, a cap,
// its time limit or a requeue. A drain, a resize and a restart on request are meant to be over at once.
func wasSentToQueue(a *apiv1.Attempt) bool {
	switch a.Failure {
	case apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:
		cause := a.Notice.GetCause()
		return records.NoticeOf(a) == nil || cause == apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION || cause == apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, apiv1.FailureClass_FAILURE_CLASS_REQUEUED:
		return a.Action != apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	}
	return false
}

// waitsForCalendar reports whether a job is to start when imminent maintenance ends, or when its own reservation begins.
func waitsForCalendar(v *fsm.View, job *apiv1.Job, start, at time.Time) bool {
	isStart := func(second int64) bool { return time.Unix(second, 0).Sub(start).Abs() <= sameStart }
	for e := range v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		next, exists := reserve.At(r, at.Unix())
		if exists && r.Maintenance && next.Begin <= at.Add(imminent).Unix() && isStart(next.End) {
			return true
		}
		then, exists := reserve.At(r, start.Unix())
		if exists && slices.Contains(reservations.WantedReservations(job.Spec), r.Name) && isStart(then.Begin) {
			return true
		}
	}
	return false
}
