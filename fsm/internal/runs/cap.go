package runs

import (
	"math"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	hourS, dayS = 3600, 24 * 3600
	// exitSlackS is the time from the last signal to the recorded end of an attempt.
	exitSlackS = 5
	// leastTurnS is what a restart gets although others wait and its turn is over. Less would not be worth a start.
	leastTurnS = hourS
	// maxScannedJobs bounds the search for jobs that wait for a run's nodes or budget. Those at the front of the queue count.
	maxScannedJobs = 1000
)

// Limit is the time limit of an attempt.
type Limit struct {
	// Seconds is the limit in force.
	Seconds uint32
	// Cap is nil if that is the job's own limit.
	Cap *apiv1.TimeCap
}

// Show writes the limit into a job's status.
func (l Limit) Show(s *apiv1.JobStatus) { s.TimeLimitS, s.Cap = l.Seconds, l.Cap }

// WholeLimitS returns a job's own time limit, whether or not it is capped.
func WholeLimitS(s *apiv1.JobStatus) uint32 {
	if s.Cap != nil {
		return s.Cap.WholeLimitS
	}
	return s.TimeLimitS
}

// Uncap gives a job its own time limit back.
func Uncap(s *apiv1.JobStatus) { Limit{Seconds: WholeLimitS(s)}.Show(s) }

// FirstLimit returns the limit of an attempt that is placed or starts now. It returns false if the job cannot be capped.
func FirstLimit(v *state.View, book *reserve.Book, job *apiv1.Job, a *apiv1.Attempt) (Limit, bool) {
	if v.Level() < level.ContinuedRuns {
		return Limit{}, false
	}
	// Any job that restarts in its reservation gets what is left of that.
	staysInReservation := a.Reservation != "" && v.Attempt(job.Id, a.Number-1).GetReservation() == a.Reservation
	if !staysInReservation && !LeewayOf(v, job).MayBeCapped {
		return Limit{}, false
	}
	now := v.Now().Seconds
	search := boundSearch{v: v, book: book, job: job, a: a, now: now, origin: now}
	return search.findLimit(), true
}

// boundSearch finds the first bound in time of one attempt.
type boundSearch struct {
	v    *state.View
	book *reserve.Book
	job  *apiv1.Job
	a    *apiv1.Attempt
	// now and origin are in seconds since 1970. The attempt's limit counts from origin.
	now, origin int64
	// grantedS is the limit of an attempt that runs, and else 0. Other reservations and the queue have had to allow for it.
	grantedS int64

	// limitS and cap are those of the first bound so far.
	limitS int64
	cap    *apiv1.TimeCap
}

func (b *boundSearch) findLimit() Limit {
	whole := WholeLimitS(b.job.Status)
	b.limitS = int64(whole)
	b.boundByDeadline()
	b.boundByOwnReservation()
	b.boundByOtherReservations()
	b.boundByBudgets()
	b.boundByQueue()
	if b.cap != nil {
		b.cap.WholeLimitS = whole
	}
	return Limit{Seconds: uint32(max(b.limitS, 1)), Cap: b.cap}
}

// bound takes a bound in if it comes before all earlier ones.
func (b *boundSearch) bound(limitS int64, cause apiv1.TimeCap_Cause, name, message string) {
	if limitS < b.limitS {
		b.limitS, b.cap = limitS, &apiv1.TimeCap{Cause: cause, Name: name, Message: message}
	}
}

// exitS is how long tasks that ignore the notice and SIGTERM may outlast their limit.
func (b *boundSearch) exitS() int64 {
	return int64(max(b.job.Spec.KillGraceS, b.v.Settings().GetKillGraceS())) + exitSlackS
}

func (b *boundSearch) boundByDeadline() {
	if deadline := b.job.Spec.Deadline; deadline != nil {
		b.bound(deadline.Seconds-b.origin, apiv1.TimeCap_CAUSE_DEADLINE, "", "its deadline comes")
	}
}

func (b *boundSearch) boundByOwnReservation() {
	r := b.book.Named(b.a.Reservation)
	if r == nil || r.Flex { // A job outlives a reservation that was deleted.
		return
	}
	end := b.now
	if span, exists := reserve.At(r, b.now); exists && span.Begin <= b.now {
		end = span.End
	}
	b.bound(end-b.origin, apiv1.TimeCap_CAUSE_OWN_RESERVATION, r.Name, "reservation "+r.Name+" ends")
}

func (b *boundSearch) boundByOtherReservations() {
	rest := reserve.Span{Begin: b.origin + b.grantedS, End: b.origin + b.limitS}
	if r, begin := reservations.FirstInTheWay(b.v, b.book, b.job, b.a, rest); r != nil {
		limitS := max(begin-b.exitS()-b.origin, b.grantedS)
		b.bound(limitS, apiv1.TimeCap_CAUSE_OTHER_RESERVATION, r.Name, "reservation "+r.Name+" begins")
	}
}

func (b *boundSearch) boundByBudgets() {
	rate := tally.UseOf(b.a)
	var own tally.Use
	if tally.Holds(b.job) {
		own = tally.UseOf(b.v.Attempt(b.job.Id, b.job.Status.Attempt))
	}
	for _, q := range quota.Of(b.v, b.v.Sums().SubjectOf(b.job)) {
		limitS := int64(tally.Charged(b.a)) + lastsS(q.Most(), q.Used(b.v.Sums().Of(q.Key).Less(own)), rate)
		if each, isBounded := q.Each(); isBounded {
			limitS = min(limitS, lastsS(each, tally.Use{}, rate))
		}
		if limitS >= b.limitS {
			continue
		}
		limitS -= b.exitS()
		if b.isBudgetAwaited(q.Key) {
			limitS = min(limitS, b.ownShareS())
		}
		b.bound(limitS, apiv1.TimeCap_CAUSE_BUDGET, q.Name, "the budget of "+q.Name+" runs out")
	}
}

// lastsS returns for how many seconds a job with the CPUs and GPUs of rate can run on what is left of a budget.
func lastsS(most, used, rate tally.Use) int64 {
	lasts := func(most, used, rate uint64) uint64 {
		if most == quota.NoLimit || rate == 0 {
			return math.MaxUint32
		}
		return min((most-min(most, used))/rate, math.MaxUint32)
	}
	return int64(min(lasts(most.GPUSeconds, used.GPUSeconds, rate.GPUs), lasts(most.CPUSeconds, used.CPUSeconds, rate.CPUs)))
}

// ownShareS is what a run keeps of a budget for which other jobs wait: what it had before it was interrupted. The share
// always reaches two to three days ahead, so that giving up the rest never stops the run or warns its owner.
func (b *boundSearch) ownShareS() int64 {
	return max(b.turnLeftS(), (b.now/dayS+3)*dayS-b.origin)
}

func (b *boundSearch) isBudgetAwaited(key tally.Key) bool {
	return b.anyWaits(func(other *apiv1.Job) bool {
		resource := other.Status.Obstacle.GetResource()
		lacksTime := resource == apiv1.Obstacle_RESOURCE_GPU_TIME || resource == apiv1.Obstacle_RESOURCE_CPU_TIME
		return lacksTime && slices.Contains(slices.Collect(b.v.Sums().Keys(b.v.Sums().SubjectOf(other))), key)
	})
}

// boundByQueue keeps a restart ahead of the queue from prolonging the job's turn while others wait. A job without
// checkpoints is not capped for that, because it would lose all its work.
func (b *boundSearch) boundByQueue() {
	limitS := max(b.turnLeftS(), leastTurnS, b.grantedS)
	isWorthARestart := limitS+leastTurnS < int64(WholeLimitS(b.job.Status))
	hasTurn := b.a.Reservation == "" && WholeLimitS(b.job.Status) != state.Unlimited
	if !hasTurn || !isWorthARestart || !hasCheckpoints(b.v, b.job) {
		return
	}
	waitsForNodes := func(other *apiv1.Job) bool {
		s := other.Status
		isBlocked := s.Reason == apiv1.WaitReason_WAIT_REASON_RESOURCES || s.Reason == apiv1.WaitReason_WAIT_REASON_PRIORITY
		return isBlocked && s.Partition == b.job.Status.Partition
	}
	if b.anyWaits(waitsForNodes) {
		b.bound(limitS, apiv1.TimeCap_CAUSE_QUEUE, "", "its attempts have had its time limit between them, and other jobs wait")
	}
}

// turnLeftS is what the earlier attempts of the job's turn have left of the time limit with which it came through the queue.
func (b *boundSearch) turnLeftS() int64 {
	return int64(WholeLimitS(b.job.Status)) + int64(b.job.Status.TimeUsedS) - int64(b.a.TurnUsedS)
}

func (b *boundSearch) anyWaits(matches func(*apiv1.Job) bool) bool {
	scanned := 0
	for other := range b.v.PendingJobsAfter(nil) {
		if other.Id != b.job.Id && matches(other) {
			return true
		}
		if scanned++; scanned == maxScannedJobs {
			break
		}
	}
	return false
}

// TurnUsedS returns Attempt.turn_used_s for a job that is being placed.
func TurnUsedS(v *state.View, job *apiv1.Job) uint32 {
	last := LastStarted(v, job)
	if last == nil || !job.Status.Ahead || !Continues(v, job.Spec) {
		return 0
	}
	// The job's rules may restart it ahead of the queue at a cap or at its time limit. That begins a new turn.
	endedAtCap := last.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION && last.Notice == nil
	if endedAtCap || last.Failure == apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT {
		return 0
	}
	ranS := max(suspension.Ran(last, last.EndTime.AsTime()).Milliseconds()/1000, 0)
	return uint32(min(int64(last.TurnUsedS)+ranS, math.MaxUint32))
}

// GoesOnAfterCap reports whether a job is queued again when its attempt reaches its cap at a time.
func GoesOnAfterCap(v *state.View, book *reserve.Book, job *apiv1.Job, end int64) bool {
	switch c := job.Status.Cap; {
	case !Continues(v, job.Spec), c.Cause == apiv1.TimeCap_CAUSE_DEADLINE:
		return false
	case c.Cause != apiv1.TimeCap_CAUSE_OWN_RESERVATION, job.Spec.Reservation == "":
		return true
	}
	return slices.ContainsFunc(reservations.WantedReservations(job.Spec), func(name string) bool {
		_, hasTimeLeft := reserve.At(book.Named(name), end+exitSlackS)
		return hasTimeLeft
	})
}
