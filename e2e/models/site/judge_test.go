package site

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// clause is a part of the guarantee.
type clause string

const (
	restarts  clause = "a run that can train restarts"
	tells     clause = "otherwise a person is told"
	keepsTime clause = "no job ends before the limit that squeue shows"
	// harmless and sanity are not of the guarantee: it must not be kept at the cost of others, and the world must make sense.
	harmless clause = "a restart harms nobody"
	sanity   clause = "the state is sound"

	restartWithin, tellWithin = 5 * time.Minute, 10 * time.Minute
)

type violation struct {
	// summary is the last line of the report.
	summary, report string
}

// counts says how often each thing happened, which shows that a test was not empty.
type counts map[string]int

// record is what the judge remembers of a job.
type record struct {
	// checkedAt is when the nodes were done with its last attempt.
	checkedAt time.Time
	// wasSentToQueue is set if that was ended on purpose.
	wasSentToQueue bool
	// ableSince is since when the model lets it train while it does not, and untoldSince since when it waits for something unplanned
	// without asking for a person. vacantSince is ableSince for a replica group. Each is zero otherwise.
	ableSince, untoldSince, vacantSince time.Time
	// obstacles are the model's, which have been of the same kinds from obstaclesSince on.
	obstacles      []obstacle
	obstaclesSince time.Time
	// shownEnd is the end that squeue last showed while the job ran; zero if it showed none.
	shownEnd time.Time
	// shown is its last line in the story. isAttended is set while an operator is on the way.
	shown      string
	isAttended bool
}

func (w *world) violate(c clause, j *job, format string, args ...any) {
	if w.violation != nil || !strings.Contains(string(c), *onlyClause) {
		return
	}
	lines := slices.Clone(w.story[max(0, len(w.story)-*storyLines):])
	for _, r := range w.reservations() {
		lines = append(lines, "reservation "+describeReservation(r))
	}
	for other := range w.view.ActiveJobs() {
		s := other.Status
		lines = append(lines, fmt.Sprintf("job %d in %s, %d nodes: %v on %s", other.Id, s.Partition, other.Spec.Resources.NodesMin, s.State, s.NodeList))
	}
	if j != nil {
		spec := w.view.Job(j.id).Spec
		lines = append(lines, fmt.Sprintf("job %d is ahead of the queue: %t", j.id, w.view.Job(j.id).Status.Ahead))
		lines = append(lines, fmt.Sprintf("job %d asks for %v in %q: %v, %v", j.id, duration(spec.TimeLimitS), spec.Reservation, spec.Resources, spec.Recovery),
			fmt.Sprintf("job %d shows %s", j.id, j.shown), fmt.Sprintf("the model has the obstacles %v", j.obstacles))
	}
	summary := fmt.Sprintf("violated on %s: %s: %s", w.now.Format("Jan 02 15:04:05"), c, fmt.Sprintf(format, args...))
	w.violation = &violation{summary, strings.Join(append(lines, summary), "\n")}
}

func isRunning(j *apiv1.Job) bool {
	return j.Status.State == apiv1.JobState_JOB_STATE_RUNNING && !j.Status.Completing
}

// shownEnd returns the end of a running job by its start and its limit, as squeue does.
func shownEnd(j *apiv1.Job) (end time.Time, isLimited bool) {
	return j.Status.StartTime.AsTime().Add(duration(j.Status.TimeLimitS)), isRunning(j) && j.Status.TimeLimitS != fsm.Unlimited
}

// observe looks at a job as its owner would.
func (w *world) observe(j *job, record *apiv1.Job) {
	if end, isLimited := shownEnd(record); isLimited {
		j.shownEnd = end
	}
	if j.team == nil {
		return
	}
	s := record.Status
	shown := fmt.Sprintf("%v, %v: %s", s.State, s.Reason, s.Sentence)
	if isRunning(record) {
		shown = "running until " + j.shownEnd.Format("Jan 02 15:04:05")
	}
	if s.Intervention != nil {
		shown += "; needs a person: " + s.Intervention.Message
	}
	if shown != j.shown {
		j.shown = shown
		w.tell("  job %d shows %s", j.id, shown)
	}
}

// judge checks the first two clauses, for the runs that have saved a checkpoint.
func (w *world) judge() {
	for _, t := range w.teams {
		j := t.run
		if j == nil || len(w.view.Ledger(j.id)) == 0 {
			continue
		}
		if record := w.view.Job(j.id); w.trains(j, record) {
			w.judgeTraining(j, record)
		} else if !j.mayEnd {
			w.judgeWait(j, record)
		}
	}
}

func (w *world) trains(j *job, record *apiv1.Job) bool {
	if !isRunning(record) {
		return false
	}
	a := w.attemptOf(record)
	return !slices.ContainsFunc(w.nodesOf(a), func(n *node) bool { return n.isDead && !slices.Contains(a.Membership.GetVacant(), n.number) })
}

// hasLasted keeps the time since which a condition holds, and reports whether that is longer ago than a bound.
func (w *world) hasLasted(since *time.Time, holds bool, bound time.Duration) bool {
	switch {
	case !holds:
		*since = time.Time{}
		return false
	case since.IsZero():
		*since = w.now
	}
	if w.now.Sub(*since) > bound {
		return true
	}
	w.stayBusy(time.Second)
	return false
}

func (w *world) judgeTraining(j *job, record *apiv1.Job) {
	if !j.ableSince.IsZero() || !j.untoldSince.IsZero() || len(j.obstacles) > 0 {
		w.counts["restarts"]++
	}
	j.ableSince, j.untoldSince, j.obstacles = time.Time{}, time.Time{}, nil
	hasVacancy := len(w.attemptOf(record).Membership.GetVacant()) > 0
	if w.hasLasted(&j.vacantSince, hasVacancy && len(w.findObstacles(j)) == 0, restartWithin) {
		w.violate(restarts, j, "a replica group of job %d has no node, and one is free", j.id)
	}
	w.judgeHarm(j, w.attemptOf(record))
}

// judgeHarm checks that a run keeps to its budget, unless that was changed under it, and that it has left the nodes of other reservations.
func (w *world) judgeHarm(j *job, a *apiv1.Attempt) {
	account, qos := quota.AccountOf(w.view, j.team.account), quota.QosOf(w.view, j.team.qos)
	for _, h := range holders {
		limits, used := *h.limits(account, qos), w.view.Sums().Of(h.key(j.team))
		if budget := limits.GetGpuMinutes(); budget > 0 && j.since.After(j.team.limitsChanged) && used.ChargedGPUSeconds > 60*budget {
			w.violate(harmless, j, "%s has used %d of %d GPU-minutes", h.name(j.team), used.ChargedGPUSeconds/60, budget)
		}
	}
	for _, r := range w.reservations() {
		// Maintenance that comes at short notice waits for the end of the grace period.
		isAtGrace := r.Maintenance && records.NoticeOf(a) != nil
		if r.Name == a.Reservation || r.Lend || r.IgnoreJobs || isAtGrace {
			continue
		}
		isReserved := func(n *node) bool { return !n.isDead && w.reserves(r, n, w.now) }
		isSpareReserved := func(spare *apiv1.Leftover) bool { return !r.Maintenance && isReserved(w.nodes[spare.Node]) }
		if slices.ContainsFunc(w.nodesOf(a), isReserved) || slices.ContainsFunc(a.Kept, isSpareReserved) {
			w.violate(harmless, j, "job %d runs on the nodes of %s", j.id, r.Name)
		}
	}
}

func (w *world) judgeWait(j *job, record *apiv1.Job) {
	obstacles := w.findObstacles(j)
	if !slices.EqualFunc(obstacles, j.obstacles, obstacle.isSame) {
		j.obstaclesSince = w.now
		w.tell("  job %d has the obstacles %v", j.id, obstacles)
	}
	j.obstacles, j.vacantSince = obstacles, time.Time{}
	isPausing := w.now.Before(latest(j.checkedAt, record.Status.NotBefore.AsTime()))
	mustRestart := len(obstacles) == 0 && !isPausing
	if w.hasLasted(&j.ableSince, mustRestart, restartWithin) {
		w.violate(restarts, j, "job %d could have trained since %s", j.id, j.ableSince.Format(time.TimeOnly))
	}
	isTold := record.Status.Intervention != nil
	if w.hasLasted(&j.untoldSince, !isTold && !isPausing && !w.isWaitPlanned(j), tellWithin) {
		w.violate(tells, j, "job %d has waited since %s, and asks for nobody", j.id, j.untoldSince.Format(time.TimeOnly))
	}
	if isTold {
		w.callOperator(j)
	}
}

// isWaitPlanned reports whether a person holds the job or has put it off, or all its obstacles are planned and have a known end. To wait
// for other jobs is planned only for a run that was sent to the queue, and not for one that has failed.
func (w *world) isWaitPlanned(j *job) bool {
	isHeld := slices.ContainsFunc(j.obstacles, func(o obstacle) bool { return o.kind == "held by a person" || o.kind == "begin time" })
	isPlanned := func(o obstacle) bool { return o.isPlanned || o.endsByItself && j.wasSentToQueue }
	isUnplanned := func(o obstacle) bool { return !isPlanned(o) && !o.mayNotBind }
	return isHeld || slices.ContainsFunc(j.obstacles, isPlanned) && !slices.ContainsFunc(j.obstacles, isUnplanned)
}

// judgeEnd checks the third clause for a job that has ended.
func (w *world) judgeEnd(j *job, record *apiv1.Job) {
	s := record.Status
	if j.team != nil {
		w.tell("job %d has ended: %v", j.id, s.State)
		w.counts[fmt.Sprint("trainings that ended as ", strings.TrimPrefix(s.State.String(), "JOB_STATE_"))]++
	}
	const slack = time.Minute // squeue shows whole minutes.
	hasHadItsTime := s.State == apiv1.JobState_JOB_STATE_TIMEOUT && !w.now.Add(slack).Before(j.shownEnd)
	// Only a run with auto-resume makes do with less than its whole limit before its deadline.
	needs := duration(record.Spec.TimeLimitS)
	if j.started > 0 && record.Spec.Recovery.GetAutoResume() {
		needs = time.Hour
	}
	isPastDeadline := record.Spec.Deadline != nil && record.Spec.Deadline.AsTime().Before(w.now.Add(needs+slack))
	if !j.mayEnd && !hasHadItsTime && !isPastDeadline {
		w.violate(keepsTime, j, "job %d has ended as %v (%s), and its limit was shown as %s", j.id, s.State, s.Sentence, j.shownEnd)
	}
	isCutShort := hasHadItsTime && s.Cap != nil && record.Spec.Recovery.GetAutoResume()
	if isCutShort && len(w.findObstacles(j)) == 0 {
		w.violate(restarts, j, "job %d has ended because %s, and could have gone on", j.id, s.Cap.Message)
	}
}

// judgeInterruption checks the third clause for an attempt of a run that has ended at a bound in time.
func (w *world) judgeInterruption(j *job, a *apiv1.Attempt) {
	if a.StartTime != nil {
		j.wasSentToQueue = slices.Contains([]apiv1.FailureClass{
			apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, apiv1.FailureClass_FAILURE_CLASS_REQUEUED, apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT,
		}, a.Failure)
	}
	if a.Failure == apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT && w.now.Add(grace).Before(j.shownEnd) {
		w.violate(keepsTime, j, "job %d has reached a time limit, and its limit was shown as %s", j.id, j.shownEnd)
	}
}

// judgePlacement checks that no job starts on a node that is reserved for somebody else, and that the queue leaves a reservation
// the nodes for which its run waits.
func (w *world) judgePlacement(j *job, a *apiv1.Attempt) {
	for _, n := range w.nodesOf(a) {
		for _, r := range w.reservations() {
			if r.Name != a.Reservation && !r.Lend && w.reserves(r, n, w.now) {
				w.violate(harmless, j, "job %d starts on %s, which %s has", j.id, n.spec.Name, r.Name)
			}
		}
		for _, t := range w.teams {
			if j.team == nil && t.run != nil && w.awaitsReplacement(t.run, n) {
				w.expectReplacement(t.run, n)
			}
		}
	}
}

// expectReplacement checks that a run's reservation, which has let a node go to the queue, gets one that became free with it.
func (w *world) expectReplacement(j *job, taken *node) {
	before := w.reservation(w.view.Job(j.id).Spec.Reservation)
	w.stayBusy(2 * time.Minute)
	w.after(2*time.Minute, func() {
		now := w.reservation(before.Name)
		if w.jobs[j.id] != nil && w.countReplaceable(now) > 0 && slices.Equal(now.Nodes, before.Nodes) {
			w.violate(restarts, j, "the queue has taken %s, which the reservation of job %d lacks", taken.spec.Name, j.id)
		}
	})
}

// awaitsReplacement reports whether a run has waited for some time only for its reservation to take a node such as this one.
func (w *world) awaitsReplacement(j *job, n *node) bool {
	own := w.reservation(w.view.Job(j.id).Spec.Reservation)
	waitsForNodes := len(j.obstacles) == 1 && j.obstacles[0].kind == "busy nodes" && w.now.Sub(j.obstaclesSince) > restartWithin
	canUseAnyBlock := w.view.Job(j.id).Spec.Resources.Segment == 0
	return waitsForNodes && canUseAnyBlock && w.countReplaceable(own) > 0 && !slices.Contains(own.Nodes, n.number) && w.canJoin(n, own)
}
