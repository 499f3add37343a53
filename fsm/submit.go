package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
)

const (
	// basePriority is the priority of a job whose user asked for nothing: the middle, so that nice values go both ways.
	basePriority = int64(1) << 31
	// maxJobsPerCommand bounds the jobs of one submission, as the protocol says.
	maxJobsPerCommand = 1000
	// heldByUser and heldByOperator are the values of JobStatus.held.
	heldByUser, heldByOperator = 1, 2
)

const (
	jobPending     = apiv1.JobState_JOB_STATE_PENDING
	jobConfiguring = apiv1.JobState_JOB_STATE_CONFIGURING
	jobRunning     = apiv1.JobState_JOB_STATE_RUNNING
	jobCompleted   = apiv1.JobState_JOB_STATE_COMPLETED
	jobCancelled   = apiv1.JobState_JOB_STATE_CANCELLED
)

// priorityOf returns the priority by which a job is ordered.
func priorityOf(spec *apiv1.JobSpec) uint32 {
	if spec.Priority != 0 {
		return spec.Priority
	}
	return uint32(min(max(1, basePriority-int64(spec.Nice)+int64(spec.SiteFactor)), int64(^uint32(0))-1))
}

// changeJob stores a job with a changed status.
func (m *Machine) changeJob(job *apiv1.Job, change func(*apiv1.JobStatus)) *apiv1.Job {
	next := state.CopyJob(job)
	next.Status = state.CopyJobStatus(job.Status)
	next.Revision = m.rev
	change(next.Status)
	showRestoreHold(job.Status, next.Status)
	m.forgetEarlierStart(job.Status, next.Status)
	m.restoreTimeLimit(job, next)
	m.s.PutJob(next)
	m.noteMove(job, next)
	m.emitJobEvents(job, next)
	return next
}

// forgetEarlierStart clears the start time of a requeued job that ends without another attempt. Clients would otherwise count the wait
// in the queue as run time. The attempts keep their own times.
func (m *Machine) forgetEarlierStart(before, after *apiv1.JobStatus) {
	endsInQueue := before.State == jobPending && state.Ended(after.State)
	if endsInQueue && m.s.Level() >= level.EndInQueue {
		after.StartTime, after.Suspension = nil, nil
	}
}

// submitJobs stores jobs; each is accepted or refused by itself.
func (m *Machine) submitJobs(c *logv1.SubmitJobs) *logv1.Result {
	if len(c.Specs) == 0 || len(c.Specs) > maxJobsPerCommand {
		return refused(refuse("TOO_MANY", "jobs", "a submission has 1 to %d jobs, this one has %d", maxJobsPerCommand, len(c.Specs)))
	}
	if refusal := checkSubmissionKeys(c); refusal != nil {
		return refused(refusal)
	}
	if refusal := m.storeBlobs(c.Blobs); refusal != nil {
		return refused(refusal)
	}
	p := m.cmd.Principal
	owner := &apiv1.JobOwner{Uid: p.Uid, Gid: p.Gid, User: p.Name}
	result := &logv1.Result{Submitted: make([]*apiv1.SubmitResult, len(c.Specs))}
	for i := range c.Specs {
		result.Submitted[i] = m.submitOnce(c, i, owner)
	}
	return result
}

func (m *Machine) submit(spec *apiv1.JobSpec, owner *apiv1.JobOwner) *apiv1.SubmitResult {
	if refusal := CheckDependencyAccess(&m.s.View, m.cmd.Principal, spec.Dependencies); refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	m.enrol(spec, m.cmd.Principal)
	refusal, warnings := ValidateSpec(&m.s.View, spec, m.cmd.Principal)
	if refusal == nil {
		refusal = checkOutcomesKnown(&m.s.View, spec.Dependencies)
	}
	if refusal == nil {
		refusal = m.checkBlobs(spec)
	}
	if limit := m.s.Settings().MaxActiveJobs; refusal == nil && m.s.ActiveJobCount() >= int(limit) {
		refusal = refuse("JOBS_TOO_MANY", "jobs", "%d jobs wait or run, which is the limit of this cluster; submit again when some have ended", limit)
	}
	if refusal == nil {
		refusal = m.checkUserJobs(owner)
	}
	var job *apiv1.Job
	if refusal == nil {
		if spec.Nice < 0 && !IsOperator(&m.s.View, m.cmd.Principal) {
			spec.Nice = 0 // the specification was decoded from the entry a moment ago and belongs to nobody else
		}
		job = &apiv1.Job{Revision: m.rev, Spec: spec, Owner: owner, Status: m.firstStatus(spec)}
		job.Status.ArrayIndexes = spec.Array
		refusal = m.checkSubmission(job)
	}
	if refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	id := m.s.TakeJobID()
	if id == 0 {
		return &apiv1.SubmitResult{Refusal: refuse("JOB_IDS_EXHAUSTED", "jobs", "all job ids have been used")}
	}
	job.Id, job.Trace = id, m.traceOf(spec)
	m.holdBlobs(spec.ScriptBlob, spec.EnvironmentBlob)
	if spec.Array != "" {
		job.Status.ArrayJobId = id
	}
	m.s.PutJob(job)
	m.emitJobEvents(nil, job)
	m.reassess(job)
	return &apiv1.SubmitResult{JobId: id, Warnings: warnings}
}

func (m *Machine) firstStatus(spec *apiv1.JobSpec) *apiv1.JobStatus {
	partition := m.s.DefaultPartition()
	if len(spec.Partitions) > 0 {
		partition = m.s.Partition(spec.Partitions[0])
	}
	s := &apiv1.JobStatus{
		State: jobPending, SubmitTime: m.now(), EligibleTime: m.now(), Partition: partition.Name,
		Priority: priorityOf(spec), TimeLimitS: firstTimeLimit(&m.s.View, spec, partition),
	}
	if spec.BeginTime != nil && later(spec.BeginTime, m.now()) {
		s.EligibleTime, s.Reason = spec.BeginTime, apiv1.WaitReason_WAIT_REASON_BEGIN_TIME
	}
	if len(spec.Dependencies) > 0 {
		s.Dependency, s.Reason, s.EligibleTime = conditions(spec.Dependencies, spec.AnyDependency), reasonDepends, nil
	}
	if spec.Hold {
		s.Held, s.Reason, s.EligibleTime = heldByUser, apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER, nil
	}
	return s
}

// firstTimeLimit returns the time limit of a new job, given its first partition. Of several partitions it takes the longest limit:
// it is not known where the job starts, and it must not be killed there by the limit of another.
func firstTimeLimit(v *View, spec *apiv1.JobSpec, first *apiv1.Partition) uint32 {
	limit := timeLimitIn(spec, first)
	if v.Level() >= level.Arrays {
		for _, name := range spec.Partitions {
			limit = max(limit, timeLimitIn(spec, v.Partition(name)))
		}
	}
	return limit
}

// timeLimit returns the limit in force for one asked for, in seconds.
func timeLimit(asked uint32, p *apiv1.Partition) uint32 {
	switch {
	case asked != 0:
		return asked
	case p.DefaultTimeS != 0:
		return p.DefaultTimeS
	case p.MaxTimeS != 0:
		return p.MaxTimeS
	default:
		return Unlimited
	}
}

func later(a, b *timestamppb.Timestamp) bool {
	return a.GetSeconds() > b.GetSeconds() || a.GetSeconds() == b.GetSeconds() && a.GetNanos() > b.GetNanos()
}

// checkBlobs checks that the contents a job refers to are there, small enough, and its user's.
func (m *Machine) checkBlobs(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if refusal := m.checkBlob(spec.ScriptBlob, "script", MaxBlobBytes); refusal != nil {
		return refusal
	}
	return m.checkBlob(spec.EnvironmentBlob, "environment", MaxEnvironmentBytes)
}

func (m *Machine) checkBlob(sha, what string, limit uint64) *apiv1.ErrorDetail {
	if sha == "" {
		return nil
	}
	b := m.s.Blob(sha)
	if b == nil || !mayUse(b, m.cmd.Principal.Uid, IsOperator(&m.s.View, m.cmd.Principal)) {
		return refuse("BLOB_UNKNOWN", "blob "+sha, "the contents of the %s are not stored; upload them first", what)
	}
	if b.Size > limit {
		return refuse("BLOB_TOO_LARGE", "blob "+sha, "the %s has %d bytes; at most %d are allowed", what, b.Size, limit)
	}
	return nil
}
