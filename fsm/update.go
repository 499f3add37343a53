package fsm

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/evaluations"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
)

// updateJobs changes jobs, each by itself.
func (m *Machine) updateJobs(op *logv1.UpdateJobs) *logv1.Result {
	r := op.GetRequest()
	if r.GetChange() == nil {
		return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request does not say what to change"))
	}
	if r.GetReplace() != nil && len(r.Elements) > 0 {
		return txn.Refused(txn.Refuse("REPORT_INVALID", "elements", "a report names an array's element by its own job id"))
	}
	if r.GetRestart() != nil && len(r.Elements) > 0 {
		return txn.Refused(txn.Refuse("SPEC_INVALID", "elements", "a restart names an array's element by its own job id"))
	}
	if r.GetTop() {
		return m.putFirst(r)
	}
	_, requeues := r.Change.(*apiv1.UpdateJobRequest_Requeue)
	all, refusals := m.targets(r.JobIds, r.Elements, !requeues && r.GetAnnotation() == nil)
	if namesRecords(r) {
		all = nil
		for _, id := range r.JobIds {
			all = append(all, target{id: id, records: []uint32{id}})
		}
	}
	changed, more := m.each(all, func(job *apiv1.Job) *apiv1.ErrorDetail { return m.guardedUpdate(r, job) })
	return &logv1.Result{JobIds: changed, Refusals: append(refusals, more...)}
}

func (m *Machine) update(r *apiv1.UpdateJobRequest, job *apiv1.Job) *apiv1.ErrorDetail {
	if change, isRequeue := r.Change.(*apiv1.UpdateJobRequest_Requeue); isRequeue {
		if !change.Requeue {
			return txn.Refuse("CHANGE_MISSING", txn.JobSubject(job.Id), "requeue is false: there is nothing to do")
		}
		refusal := m.requeue(job, r)
		if held := m.s.Job(job.Id); refusal == nil && r.SpecialExit && held.GetStatus().GetHeld() != 0 {
			m.changeJob(held, func(s *apiv1.JobStatus) { s.SpecialExit = true })
		}
		return refusal
	}
	if r.GetRestart() != nil {
		return m.restart(job, r.Attempt, r.GetRestart())
	}
	if r.GetAnnotation() != nil {
		return m.annotate(job, r.GetAnnotation())
	}
	if state.Ended(job.Status.State) {
		return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has ended already", job.Id)
	}
	switch change := r.Change.(type) {
	case *apiv1.UpdateJobRequest_Hold:
		if change.Hold {
			return m.hold(job)
		}
		return m.release(job)
	case *apiv1.UpdateJobRequest_Suspend:
		return m.suspendJob(job, change.Suspend)
	case *apiv1.UpdateJobRequest_TimeLimitS:
		return m.setTimeLimit(job, change.TimeLimitS)
	case *apiv1.UpdateJobRequest_Priority:
		return m.setPriority(job, change.Priority)
	case *apiv1.UpdateJobRequest_Comment:
		return m.setText(job, "comment", change.Comment, func(s *apiv1.JobSpec) { s.Comment = change.Comment })
	case *apiv1.UpdateJobRequest_Name:
		return m.setText(job, "name", change.Name, func(s *apiv1.JobSpec) { s.Name = change.Name })
	case *apiv1.UpdateJobRequest_Partition:
		return m.setPartition(job, change.Partition)
	case *apiv1.UpdateJobRequest_Nice:
		return m.setNice(job, change.Nice)
	case *apiv1.UpdateJobRequest_Account:
		return m.setWho(job, func(s *apiv1.JobSpec) { s.Account = change.Account })
	case *apiv1.UpdateJobRequest_Qos:
		return m.setWho(job, func(s *apiv1.JobSpec) { s.Qos = change.Qos })
	case *apiv1.UpdateJobRequest_Reservation:
		return m.moveTo(job, change.Reservation)
	case *apiv1.UpdateJobRequest_Dependency:
		return m.setDependency(job, change.Dependency)
	case *apiv1.UpdateJobRequest_BeginTime:
		return m.setBeginTime(job, change.BeginTime)
	case *apiv1.UpdateJobRequest_Deadline:
		return m.setDeadline(job, change.Deadline)
	case *apiv1.UpdateJobRequest_Resources:
		return m.setResources(job, change.Resources)
	case *apiv1.UpdateJobRequest_Resize:
		return m.resize(job, change.Resize)
	case *apiv1.UpdateJobRequest_Replace:
		return m.reportNodes(job, r.Attempt, change.Replace)
	case *apiv1.UpdateJobRequest_ArrayThrottle:
		return m.setThrottle(job, change.ArrayThrottle)
	case *apiv1.UpdateJobRequest_Edit:
		return m.editJob(job, change.Edit)
	case *apiv1.UpdateJobRequest_Policy:
		return m.changePolicy(job, change.Policy)
	case *apiv1.UpdateJobRequest_StepTimeLimit:
		return m.setStepTimeLimit(job, change.StepTimeLimit)
	default:
		return txn.Refuse("CHANGE_MISSING", txn.JobSubject(job.Id), "the request does not say what to change")
	}
}

// changeSpec stores a job with a changed specification and status.
func (m *Machine) changeSpec(job *apiv1.Job, change func(*apiv1.JobSpec, *apiv1.JobStatus)) {
	next := state.CopyJob(job)
	next.Spec, next.Status = state.CopyJobSpec(job.Spec), state.CopyJobStatus(job.Status)
	next.Revision = m.rev
	change(next.Spec, next.Status)
	evaluations.FollowAccount(&m.s.View, job, next.Spec)
	if next.Status.TimeLimitS != job.Status.TimeLimitS || next.Spec.TimeLimitS != job.Spec.TimeLimitS {
		next.Status.TimeUsedS = 0 // The new limit is the whole one.
	}
	showRestoreHold(job.Status, next.Status)
	m.followIntervention(next.Status)
	runs.Follow(next)
	m.s.PutJob(next)
	m.noteMove(job, next)
	notify.JobChanged(m.tx(), job, next)
	if a := m.s.Attempt(job.Id, job.Status.Attempt); a != nil && a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		m.touchAttempt(a)
	}
}

func (m *Machine) hold(job *apiv1.Job) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; it cannot be held", job.Id)
	}
	held, reason := uint32(heldByUser), apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER
	if !access.IsOwner(m.cmd.Principal, job) && access.IsOperator(&m.s.View, m.cmd.Principal) { // a coordinator's hold is a user's
		held, reason = heldByOperator, apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN
	}
	if job.Status.Held >= held {
		return nil
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeJob(job, func(s *apiv1.JobStatus) {
		s.Held, s.Reason, s.Sentence, s.EligibleTime, s.Ahead = held, reason, "", nil, false
	})
	return nil
}

func (m *Machine) release(job *apiv1.Job) *apiv1.ErrorDetail {
	if job.Status.Intervention.GetKind() == interventionStoppedGroups {
		m.releaseGroups(m.s.Attempt(job.Id, job.Status.Attempt))
		return nil
	}
	isHeldInCleanup := job.Status.Completing && job.Status.Held != 0 && willRunAgain(&m.s.View, job) && m.s.Level() >= level.ReleaseInCleanup
	if job.Status.State != jobPending && !isHeldInCleanup {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is not pending; there is nothing to release", job.Id)
	}
	if job.Status.Held == heldByOperator && !access.IsOperator(&m.s.View, m.cmd.Principal) {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "job %d is held by an operator; ask one to release it", job.Id)
	}
	if job.Status.Held == 0 && job.Status.NotBefore == nil {
		return nil
	}
	if refusal := checkNotAwaitingAdoption(&m.s.View, job); refusal != nil {
		return refusal
	}
	m.changeJob(job, func(s *apiv1.JobStatus) {
		if onlyEndsPause := s.Intervention.GetKind() == interventionFailingStarts; !onlyEndsPause {
			s.Streak, s.StalledRestarts = nil, 0
		}
		s.Held, s.Sentence = 0, ""
		s.NotBefore, s.LaunchFailures, s.EligibleTime = nil, 0, m.now()
		if isHeldInCleanup {
			return
		}
		if s.Reason = standing(s); s.Dependency != "" {
			s.EligibleTime = nil
		}
	})
	return nil
}

// requeue ends the current attempt, or takes up an ended job again. A job may ask for it itself: then it says in which attempt it runs, so that what
// is left of an old one does not end the new one.
func (m *Machine) requeue(job *apiv1.Job, r *apiv1.UpdateJobRequest) *apiv1.ErrorDetail {
	hold := r.RequeueHold
	attempt := m.lastAttempt(job)
	if r.Attempt != 0 && (attempt == nil || r.Attempt != attempt.Number || attempt.State == attemptEnded) {
		return txn.Refuse("ATTEMPT_STALE", txn.JobSubject(job.Id), "attempt %d of job %d has ended; it cannot requeue the job", r.Attempt, job.Id)
	}
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION {
		return txn.Refuse("JOB_NOT_REQUEUEABLE", txn.JobSubject(job.Id), "job %d is an interactive allocation; it cannot be requeued", job.Id)
	}
	if job.Status.State == jobPending {
		return txn.Refuse("JOB_PENDING", txn.JobSubject(job.Id), "job %d is already pending", job.Id)
	}
	if m.s.Level() >= level.Recovery && !job.Spec.Requeue {
		return txn.Refuse("JOB_NOT_REQUEUEABLE", txn.JobSubject(job.Id), "%s", neverAgain(job))
	}
	sentence := "requeued by " + m.cmd.Principal.Name
	if state.Ended(job.Status.State) {
		if refusal := CheckEnvironmentKept(&m.s.View, job); refusal != nil {
			return refusal
		}
		if limit := m.s.Settings().MaxActiveJobs; m.s.ActiveJobCount() >= int(limit) {
			return txn.Refuse("JOBS_TOO_MANY", txn.JobSubject(job.Id), "%d jobs wait or run, which is the limit of this cluster", limit)
		}
		if refusal := admission.CheckUserJobs(m.tx(), job.Owner); refusal != nil {
			return refusal
		}
		if refusal := admission.CheckReturn(m.tx(), job); refusal != nil {
			return refusal
		}
		m.changeJob(job, func(s *apiv1.JobStatus) {
			m.requeueEndedJob(s, sentence, hold)
			outputs.RefreshInputs(m.tx(), job, s)
		})
		return nil
	}
	var notBefore *timestamppb.Timestamp
	if m.s.Level() >= level.Recovery && r.Attempt != 0 {
		notBefore = m.pace(job, attempt)
	}
	if notBefore != nil && m.s.Level() >= level.Restarts {
		sentence += fmt.Sprintf("; it requeued itself soon after its start, so it waits until %s", txn.FormatTime(notBefore.Seconds))
	}
	if records.IsLive(attempt) {
		// Lightning answers a notice by requeueing its job. A drill must not cost the job its nodes.
		isDrill := attempt.Drill != nil && !hold
		if r.Attempt != 0 && !hold && mayHideFailure(&m.s.View, job, attempt) {
			attempt = m.changeAttempt(attempt, func(a *apiv1.Attempt) { a.IsSelfRequeued = true })
		}
		m.finishAttempt(attempt, ending{class: classRequeued, sentence: sentence, hold: hold, notBefore: notBefore, isRestart: isDrill})
		return nil
	}
	if m.s.Level() >= level.Recovery && attempt.FinalState == jobCancelled {
		return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has been cancelled; it can be requeued once its processes have ended", job.Id)
	}
	attempt = m.abandonDiagnosis(attempt, "requeued")
	job = m.s.Job(job.Id)
	if attempt.FinalState == jobPending && !hold {
		return nil
	}
	next := state.CopyAttempt(m.stopKeeping(attempt))
	next.FinalState, next.Revision = jobPending, m.rev
	if m.s.Level() >= level.Recovery {
		next.Action = actionRequeue
	}
	if m.s.Level() >= level.Suspension { // It may have ended well, which counts no more.
		m.forgetOutputs(next)
	}
	m.s.PutAttempt(next)
	m.changeJob(job, func(s *apiv1.JobStatus) {
		s.EndTime, s.CancelledBy, s.Sentence, s.Reason, s.Ahead = nil, 0, sentence, apiv1.WaitReason_WAIT_REASON_CLEANING, false
		giveTimeBack(s)
		if notBefore != nil {
			s.NotBefore = notBefore
		}
		if hold {
			s.Held = heldByUser
		}
	})
	return nil
}

// neverAgain says why a job that may not begin again does not.
func neverAgain(job *apiv1.Job) string {
	if job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		return fmt.Sprintf("job %d was submitted with --no-requeue, or through the API without spec.requeue, "+
			"or was adopted after a restore, and cannot be requeued; submit a new job", job.Id)
	}
	return fmt.Sprintf("job %d cannot be requeued: it was submitted with --no-requeue, "+
		"or runs attached to a client without --on-failure; submit it again", job.Id)
}

// maxPace bounds how many seconds after its last start a job begins that queues itself again: Slurm always lets it wait for two minutes.
const maxPace = 128

// pace returns before when a job that queues itself again is not placed: 2^n seconds after its last start at the n-th restart. One that ran for
// longer than maxPace never waits, and one that does nothing else than that does not keep the cluster busy.
func (m *Machine) pace(job *apiv1.Job, a *apiv1.Attempt) *timestamppb.Timestamp {
	if a.StartTime == nil {
		return nil
	}
	wait := min(int64(1)<<min(job.Status.Restarts+1, 12), maxPace)
	at := &timestamppb.Timestamp{Seconds: a.StartTime.Seconds + wait, Nanos: a.StartTime.Nanos}
	if !records.Later(at, m.now()) {
		return nil
	}
	return at
}

func (m *Machine) setTimeLimit(job *apiv1.Job, limit uint32) *apiv1.ErrorDetail {
	operator := access.IsOperator(&m.s.View, m.cmd.Principal)
	switch p := m.s.Partition(job.Status.Partition); {
	case limit == 0:
		return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "a time limit of 0 seconds is none; to remove the limit use unlimited")
	case limit > runs.WholeLimitS(job.Status) && !operator:
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "only an operator can raise the time limit of job %d", job.Id)
	case p != nil && p.MaxTimeS != 0 && limit > p.MaxTimeS && !operator:
		return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "partition %s allows %s", p.Name, txn.FormatDuration(p.MaxTimeS))
	}
	if c := job.Status.Cap; c != nil && limit > job.Status.TimeLimitS { // The cap stays in force.
		m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
			spec.TimeLimitS, spec.TimeMinS = limit, min(spec.TimeMinS, limit)
			s.Cap = &apiv1.TimeCap{Cause: c.Cause, Name: c.Name, Message: c.Message, WholeLimitS: limit}
		})
		return nil
	}
	if a := m.s.Attempt(job.Id, job.Status.Attempt); a != nil && a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		if refusal := m.reservations.CheckLonger(&m.s.View, job, a, limit); refusal != nil {
			return refusal
		}
		m.storeAttemptTimeLimit(a, limit)
	}
	if job.Status.State == jobPending {
		changed := state.CopyJobSpec(job.Spec)
		changed.TimeLimitS = limit
		if refusal := admission.CheckDeadline(&m.s.View, changed); refusal != nil {
			return refusal
		}
	}
	m.storeJobTimeLimit(job, limit)
	return nil
}

func (m *Machine) storeAttemptTimeLimit(a *apiv1.Attempt, limit uint32) {
	next := state.CopyAttempt(a)
	next.TimeLimitS, next.Revision = limit, m.rev
	if isNearTimeLimit(a, m.now()) { // The program may be saving to exit, so the notice keeps its time.
		noticeAtS := a.TimeLimitS - min(a.LimitNoticeS, a.TimeLimitS)
		next.LimitNoticeS = max(limit, noticeAtS+1) - noticeAtS
	} else if a.LimitNoticeS != 0 {
		next.LimitNoticeS = limitNoticeS(&m.s.View, m.s.Job(a.JobId), runs.Limit{Seconds: limit})
	}
	m.s.PutAttempt(next)
}

func (m *Machine) storeJobTimeLimit(job *apiv1.Job, limit uint32) {
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.TimeLimitS, s.TimeLimitS, s.Cap = limit, limit, nil
		spec.TimeMinS = min(spec.TimeMinS, limit)
	})
}

func (m *Machine) setPriority(job *apiv1.Job, priority uint32) *apiv1.ErrorDetail {
	if !access.IsOperator(&m.s.View, m.cmd.Principal) {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "only an operator can set the priority of job %d", job.Id)
	}
	if job.Status.State != jobPending && m.s.Level() < level.JobControls {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; its priority cannot be changed", job.Id)
	}
	// As in Slurm, priority 0 holds a job, and any other releases it.
	if priority == 0 {
		return m.hold(job)
	}
	if job.Status.State == jobPending {
		if refusal := m.release(job); refusal != nil {
			return refusal
		}
	}
	if released := m.s.Job(job.Id); released != nil { // nil: some elements of an array, which nothing has changed yet
		job = released
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.Priority = priority
		s.Priority = priorityOf(spec)
	})
	return nil
}

func (m *Machine) setNice(job *apiv1.Job, nice int32) *apiv1.ErrorDetail {
	if nice < job.Spec.Nice && !access.IsOperator(&m.s.View, m.cmd.Principal) {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(job.Id), "only an operator can lower the nice value of job %d", job.Id)
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.Nice = nice
		s.Priority = priorityOf(spec)
		if m.s.Level() >= level.TopSparesOperators && access.IsOperator(&m.s.View, m.cmd.Principal) {
			s.NiceByOperator = nice != 0 && !access.IsOwner(m.cmd.Principal, job)
		}
	})
	return nil
}

func (m *Machine) setText(job *apiv1.Job, what, text string, set func(*apiv1.JobSpec)) *apiv1.ErrorDetail {
	if refusal := bounds.CheckText(what, text, bounds.MaxNameBytes); refusal != nil {
		return refusal
	}
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { set(spec) })
	return nil
}

func (m *Machine) setPartition(job *apiv1.Job, name string) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; its partition cannot be changed", job.Id)
	}
	moved := state.CopyJobSpec(job.Spec)
	moved.Partitions = []string{name}
	if m.s.Level() >= level.LimitsPerPartition {
		moved.Partitions = strings.Split(name, ",")
	}
	// The owner's right to set a priority was checked when it was set.
	if refusal, _ := admission.ValidateSpec(&m.s.View, moved, &apiv1.Principal{Kind: memberKind}); refusal != nil {
		return refusal
	}
	move, refusal := admission.CheckMove(&m.s.View, job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.Partitions, s.Partition, s.TimeLimitS = moved.Partitions, moved.Partitions[0], m.firstStatus(moved).TimeLimitS
		s.Reason, s.Sentence = standing(s), ""
	})
	if refusal != nil {
		return refusal
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeSpec(job, move)
	return nil
}

// setResources replaces what a job that waits asks for.
func (m *Machine) setResources(job *apiv1.Job, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	if refusal := stillWaits(job, "it has its nodes"); refusal != nil {
		return refusal
	}
	r = admission.WithCPUsForMemory(r, firstPartitionOf(&m.s.View, job.Spec))
	changed := state.CopyJobSpec(job.Spec)
	changed.Resources = r
	// The owner's right to what does not change was checked when it was set.
	if refusal, _ := admission.ValidateSpec(&m.s.View, changed, &apiv1.Principal{Kind: memberKind}); refusal != nil {
		return refusal
	}
	if why := quota.Refuse(&m.s.View, m.s.Sums().SubjectOf(job), r, 0, 0); why != "" && !access.IsOperator(&m.s.View, m.cmd.Principal) {
		return txn.Refuse("LIMIT_EXCEEDED", txn.JobSubject(job.Id), "%s", why)
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.Resources = r
		s.Reason, s.Sentence = standing(s), ""
	})
	return nil
}

// moveTo changes the reservation in which a waiting job runs; empty means none.
func (m *Machine) moveTo(job *apiv1.Job, reservation string) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; it stays where it is", job.Id)
	}
	moved := state.CopyJobSpec(job.Spec)
	moved.Reservation = reservation
	if refusal := reservations.CheckWanted(&m.s.View, moved, &apiv1.Principal{Kind: userKind, Uid: job.Owner.Uid, Name: job.Owner.User}); refusal != nil {
		return refusal
	}
	m.stopKeeping(m.lastAttempt(job))
	m.changeSpec(job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { setReservation(&m.s.View, job, spec, reservation) })
	return nil
}

// setWho gives a waiting job another account or quality of service, as if its owner submitted it with that.
func (m *Machine) setWho(job *apiv1.Job, change func(*apiv1.JobSpec)) *apiv1.ErrorDetail {
	if job.Status.State != jobPending {
		return txn.Refuse("JOB_NOT_PENDING", txn.JobSubject(job.Id), "job %d is no longer pending; its account and QOS cannot be changed", job.Id)
	}
	owner := records.OwnerOf(job)
	moved := state.CopyJobSpec(job.Spec)
	change(moved)
	moved.Account, moved.Qos = quota.Named(&m.s.View, moved, owner)
	if refusal := admission.CheckRights(&m.s.View, moved, owner); refusal != nil {
		return refusal
	}
	next := state.CopyJob(job)
	next.Spec = moved
	who := m.s.Sums().SubjectOf(next)
	if m.s.Level() < level.LimitsPerPartition && who != m.s.Sums().SubjectOf(job) {
		if why := quota.Refuse(&m.s.View, who, moved.Resources, admission.LeastTime(moved), 0); why != "" {
			return txn.Refuse("LIMIT_EXCEEDED", "limits", "%s", why)
		}
	}
	move, refusal := admission.CheckMove(&m.s.View, job, func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) { spec.Account, spec.Qos = moved.Account, moved.Qos })
	if refusal == nil {
		m.changeSpec(job, move)
	}
	return refusal
}
