package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const jobDeadline = apiv1.JobState_JOB_STATE_DEADLINE

// missDeadline ends a job that waits and can't end before its deadline any more.
func (m *Machine) missDeadline(job *apiv1.Job) *apiv1.ErrorDetail {
	if by, has := state.StartBy(job); !has || m.now().Seconds <= by {
		return txn.Refuse("DEADLINE_AHEAD", txn.JobSubject(job.Id), "job %d can still end before its deadline", job.Id)
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeJob(job, func(s *apiv1.JobStatus) {
		m.endWaiting(s, jobDeadline, "it could not end before its deadline any more")
		s.Reason = apiv1.WaitReason_WAIT_REASON_DEADLINE
	})
	return nil
}

// untilDeadline shortens the time limit of an attempt that starts now so that it ends at the deadline.
func (m *Machine) untilDeadline(job *apiv1.Job, limit uint32) uint32 {
	if job.Spec.Deadline == nil {
		return limit
	}
	return uint32(min(max(1, job.Spec.Deadline.Seconds-m.now().Seconds), int64(limit)))
}

// reachedDeadline reports whether the time limit that ended an attempt was its deadline.
func (m *Machine) reachedDeadline(job *apiv1.Job, a *apiv1.Attempt) bool {
	if job.Spec.Deadline == nil || a.StartTime == nil {
		return false
	}
	if c := job.Status.Cap; c != nil {
		return c.Cause == apiv1.TimeCap_CAUSE_DEADLINE
	}
	return a.TimeLimitS < job.Status.TimeLimitS || a.Suspension != nil && !records.Later(job.Spec.Deadline, m.now())
}

func (m *Machine) setBeginTime(job *apiv1.Job, at *timestamppb.Timestamp) *apiv1.ErrorDetail {
	if refusal := stillWaits(job, "it has begun"); refusal != nil {
		return refusal
	}
	if at.CheckValid() != nil {
		return txn.Refuse("SPEC_INVALID", "begin_time", "the begin time is not a time")
	}
	changed := state.CopyJobSpec(job.Spec)
	changed.BeginTime = at
	if refusal := admission.CheckDeadline(&m.s.View, changed); refusal != nil {
		return refusal
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.BeginTime, s.NotBefore, s.Sentence = at, nil, ""
		if s.Reason = standing(s); s.Reason != apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
			return
		}
		if s.EligibleTime = m.now(); records.Later(at, m.now()) {
			s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_BEGIN_TIME, at
		}
	})
	return nil
}

func (m *Machine) setDeadline(job *apiv1.Job, at *timestamppb.Timestamp) *apiv1.ErrorDetail {
	if refusal := stillWaits(job, "it has its time already"); refusal != nil {
		return refusal
	}
	changed := state.CopyJobSpec(job.Spec)
	changed.Deadline = at
	if refusal := admission.CheckDeadline(&m.s.View, changed); refusal != nil {
		return refusal
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.Deadline = at })
	return nil
}

func (m *Machine) setThrottle(job *apiv1.Job, most uint32) *apiv1.ErrorDetail {
	if job.Status.ArrayJobId == 0 {
		return txn.Refuse("ARRAY_INVALID", txn.JobSubject(job.Id), "job %d is not an array", job.Id)
	}
	if job.Spec.ArrayThrottle != most {
		m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.ArrayThrottle = most })
	}
	return nil
}

// putFirst puts jobs before all others of their user and partition. No job of others waits longer for that: none gets a higher priority than one of
// these jobs has, and those that were before them get a lower one.
func (m *Machine) putFirst(r *apiv1.UpdateJobRequest) *logv1.Result {
	result := &logv1.Result{}
	all, refusals := m.targets(r.JobIds, r.Elements, true)
	result.Refusals = refusals
	type choice struct {
		job  *apiv1.Job
		some indexes.Set // empty for all of its elements
	}
	var choices []choice
	for _, t := range all {
		for _, id := range t.records {
			job, refusal := access.OwnedJob(m.tx(), id)
			if refusal == nil && !t.many {
				refusal = stillWaits(job, "nothing is before it")
			}
			switch {
			case refusal == nil && len(choices) > 0 && !sameQueue(choices[0].job, job):
				refusal = txn.Refuse("QUEUES_DIFFER", txn.JobSubject(id), "job %d has a different user, partition, account or QOS than job %d", id, choices[0].job.Id)
			case refusal == nil && job.Status.State == jobPending && topSkips(&m.s.View, job):
				refusal = refuseTop(job)
			case refusal == nil && job.Status.State == jobPending:
				choices = append(choices, choice{job, t.some})
			}
			if refusal != nil {
				result.Refusals = append(result.Refusals, refusal)
			}
		}
		result.JobIds = append(result.JobIds, t.id)
	}
	if len(result.Refusals) > 0 || len(choices) == 0 {
		return &logv1.Result{Refusals: result.Refusals}
	}
	var first []*apiv1.Job
	chosen := map[uint32]bool{} // only looked up
	put := func(job *apiv1.Job) {
		if !chosen[job.Id] {
			chosen[job.Id] = true
			first = append(first, job)
		}
	}
	for _, c := range choices {
		if job := m.s.Job(c.job.Id); c.some.Empty() {
			put(job)
		} else if some, _ := state.Elements(job).Split(c.some); !some.Empty() {
			m.onPart(job, some, put)
		}
	}
	m.order(first, chosen)
	return result
}

// sameQueue reports whether two jobs are of the same user, partition, account and quality of service.
func sameQueue(a, b *apiv1.Job) bool {
	return a.Owner.Uid == b.Owner.Uid && a.Status.Partition == b.Status.Partition && a.Spec.Account == b.Spec.Account && a.Spec.Qos == b.Spec.Qos
}

// order gives jobs that are to be first, and those that were before them, priorities by which they come in that order.
func (m *Machine) order(first []*apiv1.Job, chosen map[uint32]bool) {
	var passed []*apiv1.Job
	left, lowest := len(first), ^uint32(0)
	for job := range m.s.ScanPendingJobs() {
		// Each job that is put behind another one needs at most one less: what is further below stays as it is.
		if left == 0 && uint64(job.Status.Priority)+uint64(len(first)+len(passed)) < uint64(lowest) {
			break
		}
		if chosen[job.Id] {
			left--
		} else if sameQueue(first[0], job) && !topSkips(&m.s.View, job) {
			passed = append(passed, m.s.Job(job.Id))
		} else {
			continue
		}
		lowest = min(lowest, job.Status.Priority)
	}
	priority := first[0].Status.Priority
	for _, job := range append(first[:len(first):len(first)], passed...) {
		priority = max(priority, job.Status.Priority)
	}
	// Of equal priorities the lower id comes first.
	after := uint32(0)
	put := func(job *apiv1.Job, most uint32) {
		if job.Id < after && most == priority {
			most--
		}
		priority, after = max(1, most), job.Id
		if job.Status.Priority != priority {
			m.prioritise(job, priority)
		}
	}
	for _, job := range first {
		put(job, priority)
	}
	for _, job := range passed {
		put(job, min(job.Status.Priority, priority))
	}
}

// prioritise gives a job a priority in the way in which it has one: by its nice value, or fixed by an operator.
func (m *Machine) prioritise(job *apiv1.Job, priority uint32) {
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		if nice := basePriority - int64(priority); spec.Priority == 0 && nice == int64(int32(nice)) {
			spec.Nice = int32(nice)
		} else {
			spec.Priority = priority
		}
		s.Priority = priorityOf(spec)
	})
}

// priorityIsFixed reports whether an operator decided a job's priority. Only operators can set a negative nice value.
func priorityIsFixed(job *apiv1.Job) bool {
	return job.Spec.Priority != 0 || job.Spec.Nice < 0 || job.Spec.SiteFactor != 0 || job.Status.NiceByOperator
}

// topSkips reports whether top neither takes a priority from a job nor changes the job's priority.
func topSkips(v *View, job *apiv1.Job) bool {
	return v.Level() >= level.TopSparesOperators && priorityIsFixed(job)
}

func refuseTop(job *apiv1.Job) *apiv1.ErrorDetail {
	return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "an operator set the priority of job %d, and top does not change that; ask an operator", job.Id)
}

// TopNice returns the nice value that top gives a job at best: the lowest in the job's queue. Below the level from which Apply
// spares priorities that an operator set, it refuses a queue that has one. It looks at every pending job.
func TopNice(v *View, job *apiv1.Job) (int32, *apiv1.ErrorDetail) {
	nice := job.Spec.Nice
	for other := range v.ScanPendingJobs() {
		if !sameQueue(job, other) || topSkips(v, other) {
			continue
		}
		if priorityIsFixed(other) {
			return 0, txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id),
				"an operator set the priority of job %d in the same queue; top cannot spare it below feature level %d", other.Id, level.TopSparesOperators)
		}
		nice = min(nice, other.Spec.Nice)
	}
	return nice, nil
}
