package updates

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (m *Manager) setBeginTime(job *apiv1.Job, at *timestamppb.Timestamp) *apiv1.ErrorDetail {
	if refusal := depend.RequirePending(job, "it has begun"); refusal != nil {
		return refusal
	}
	if at.CheckValid() != nil {
		return txn.Refuse("SPEC_INVALID", "begin_time", "the begin time is not a time")
	}
	changed := state.CopyJobSpec(job.Spec)
	changed.BeginTime = at
	if refusal := admission.CheckDeadline(m.View(), changed); refusal != nil {
		return refusal
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.BeginTime, s.NotBefore, s.Sentence = at, nil, ""
		if s.Reason = records.StandingReason(s); s.Reason != apiv1.WaitReason_WAIT_REASON_UNSPECIFIED {
			return
		}
		if s.EligibleTime = m.Now(); records.Later(at, m.Now()) {
			s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_BEGIN_TIME, at
		}
	})
	return nil
}

func (m *Manager) setDeadline(job *apiv1.Job, at *timestamppb.Timestamp) *apiv1.ErrorDetail {
	if refusal := depend.RequirePending(job, "it has its time already"); refusal != nil {
		return refusal
	}
	changed := state.CopyJobSpec(job.Spec)
	changed.Deadline = at
	if refusal := admission.CheckDeadline(m.View(), changed); refusal != nil {
		return refusal
	}
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.Deadline = at })
	return nil
}

func (m *Manager) setThrottle(job *apiv1.Job, most uint32) *apiv1.ErrorDetail {
	if job.Status.ArrayJobId == 0 {
		return txn.Refuse("ARRAY_INVALID", txn.JobSubject(job.Id), "job %d is not an array", job.Id)
	}
	if job.Spec.ArrayThrottle != most {
		m.ChangeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.ArrayThrottle = most })
	}
	return nil
}

// putFirst puts jobs before all others of their user and partition. No job of others waits longer for that: none gets a higher priority than one of
// these jobs has, and those that were before them get a lower one.
func (m *Manager) putFirst(r *apiv1.UpdateJobRequest) *logv1.Result {
	result := &logv1.Result{}
	all, refusals := m.Depend.ResolveTargets(r.JobIds, r.Elements, true)
	result.Refusals = refusals
	type choice struct {
		job  *apiv1.Job
		some indexes.Set // empty for all of its elements
	}
	var choices []choice
	for _, t := range all {
		for _, id := range t.Records {
			job, refusal := access.OwnedJob(m.Tx, id)
			if refusal == nil && !t.Many {
				refusal = depend.RequirePending(job, "nothing is before it")
			}
			switch {
			case refusal == nil && len(choices) > 0 && !sameQueue(choices[0].job, job):
				refusal = txn.Refuse("QUEUES_DIFFER", txn.JobSubject(id), "job %d has a different user, partition, account or QOS than job %d", id, choices[0].job.Id)
			case refusal == nil && job.Status.State == records.JobPending && topSkips(m.View(), job):
				refusal = refuseTop(job)
			case refusal == nil && job.Status.State == records.JobPending:
				choices = append(choices, choice{job, t.Some})
			}
			if refusal != nil {
				result.Refusals = append(result.Refusals, refusal)
			}
		}
		result.JobIds = append(result.JobIds, t.Id)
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
		if job := m.State.Job(c.job.Id); c.some.Empty() {
			put(job)
		} else if some, _ := state.Elements(job).Split(c.some); !some.Empty() {
			m.Depend.OnPart(job, some, put)
		}
	}
	if isDone := m.order(first, chosen); !isDone {
		return &logv1.Result{Remainder: &logv1.Remainder{JobIds: r.JobIds, Elements: r.Elements, Bookmark: &logv1.Bookmark{}}}
	}
	return result
}

// sameQueue reports whether two jobs are of the same user, partition, account and quality of service.
func sameQueue(a, b *apiv1.Job) bool {
	return a.Owner.Uid == b.Owner.Uid && a.Status.Partition == b.Status.Partition && a.Spec.Account == b.Spec.Account && a.Spec.Qos == b.Spec.Qos
}

// order gives jobs that are to be first, and those that were before them, priorities by which they come in that order.
// A command with a bookmark may lower only the last jobs that are passed. That keeps their order, and the next command finds the rest.
func (m *Manager) order(first []*apiv1.Job, chosen map[uint32]bool) (isDone bool) {
	var passed []*apiv1.Job
	left, lowest := len(first), ^uint32(0)
	for job := range m.State.ScanPendingJobs() {
		// Each job that is put behind another one needs at most one less: what is further below stays as it is.
		if left == 0 && uint64(job.Status.Priority)+uint64(len(first)+len(passed)) < uint64(lowest) {
			break
		}
		if chosen[job.Id] {
			left--
		} else if sameQueue(first[0], job) && !topSkips(m.View(), job) {
			passed = append(passed, m.State.Job(job.Id))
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
	type change struct {
		job      *apiv1.Job
		priority uint32
	}
	var changes []change
	put := func(job *apiv1.Job, most uint32) {
		if job.Id < after && most == priority {
			most--
		}
		priority, after = max(1, most), job.Id
		if job.Status.Priority != priority {
			changes = append(changes, change{job, priority})
		}
	}
	for _, job := range first {
		put(job, priority)
	}
	raised := len(changes)
	for _, job := range passed {
		put(job, min(job.Status.Priority, priority))
	}
	if isDone = m.Depend.Bookmark() == nil || len(changes)-raised <= store.RecordsPerEntry; !isDone {
		changes = changes[len(changes)-store.RecordsPerEntry:]
	}
	for _, c := range changes {
		m.Budget.Spend(store.RecordCost)
		m.prioritise(c.job, c.priority)
	}
	return isDone
}

// prioritise gives a job a priority in the way in which it has one: by its nice value, or fixed by an operator.
func (m *Manager) prioritise(job *apiv1.Job, priority uint32) {
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		if nice := records.BasePriority - int64(priority); spec.Priority == 0 && nice == int64(int32(nice)) {
			spec.Nice = int32(nice)
		} else {
			spec.Priority = priority
		}
		s.Priority = records.PriorityOf(spec)
	})
}

// priorityIsFixed reports whether an operator decided a job's priority. Only operators can set a negative nice value.
func priorityIsFixed(job *apiv1.Job) bool {
	return job.Spec.Priority != 0 || job.Spec.Nice < 0 || job.Spec.SiteFactor != 0 || job.Status.NiceByOperator
}

// topSkips reports whether top neither takes a priority from a job nor changes the job's priority.
func topSkips(v *state.View, job *apiv1.Job) bool {
	return v.Level() >= level.TopSparesOperators && priorityIsFixed(job)
}

func refuseTop(job *apiv1.Job) *apiv1.ErrorDetail {
	return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "an operator set the priority of job %d, and top does not change that; ask an operator", job.Id)
}

// TopNice returns the nice value that top gives a job at best: the lowest in the job's queue. Below the level from which Apply
// spares priorities that an operator set, it refuses a queue that has one. It looks at every pending job.
func TopNice(v *state.View, job *apiv1.Job) (int32, *apiv1.ErrorDetail) {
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
