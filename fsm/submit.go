package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/requests"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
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
	if next.Status.Reason != job.Status.Reason && next.Status.Obstacle == job.Status.Obstacle {
		next.Status.Obstacle = nil // It belongs to the old reason.
	}
	next.Status.SpecialExit = next.Status.SpecialExit && next.Status.Held != 0
	m.holdWithoutInputs(job.Status, next.Status)
	showRestoreHold(job.Status, next.Status)
	m.followIntervention(next.Status)
	runs.Follow(next)
	m.forgetEarlierStart(job.Status, next.Status)
	m.restoreTimeLimit(job, next)
	m.showEndingState(next)
	notify.CountInterruption(m.tx(), job, next)
	m.s.PutJob(next)
	m.noteMove(job, next)
	notify.JobChanged(m.tx(), job, next)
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
		return txn.Refused(txn.Refuse("TOO_MANY", "jobs", "a submission has 1 to %d jobs, this one has %d", maxJobsPerCommand, len(c.Specs)))
	}
	if refusal := requests.CheckKeys(c); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.Store(m.tx(), c.Blobs); refusal != nil {
		return txn.Refused(refusal)
	}
	p := m.cmd.Principal
	owner := &apiv1.JobOwner{Uid: p.Uid, Gid: p.Gid, User: p.Name}
	result := &logv1.Result{Submitted: make([]*apiv1.SubmitResult, len(c.Specs))}
	for i := range c.Specs {
		result.Submitted[i] = m.submitOnce(c, i, owner)
	}
	return result
}

func (m *Machine) submit(spec *apiv1.JobSpec, owner *apiv1.JobOwner, key string) *apiv1.SubmitResult {
	job, warnings, refusal := m.admitJob(spec, owner)
	if refusal == nil {
		refusal = m.admitEvaluation(spec.Evaluation, owner)
	}
	if refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	if answer := keepEarlierSuccessor(m.tx(), job); answer != nil {
		return answer
	}
	if m.s.Level() >= level.PipelineEvents {
		job.Status.IdempotencyKey = key
	}
	return m.enqueueJob(job, warnings)
}

// keepEarlierSuccessor answers a submission that a restart has only repeated; otherwise it returns nil.
func keepEarlierSuccessor(tx txn.Tx, job *apiv1.Job) *apiv1.SubmitResult {
	a, earlier := trainings.FindEarlierSuccessor(tx.View(), job)
	if earlier == nil {
		return nil
	}
	evidence := fmt.Sprintf("job %d submitted job %d with the same command before its restart, and that still waits", a.JobId, earlier.Id)
	if _, mayKeep := permit.Action(tx, a, policy.SecondSuccessor, evidence); !mayKeep {
		return nil
	}
	return &apiv1.SubmitResult{JobId: earlier.Id, Warnings: []string{evidence + "; no second job was submitted"}}
}

// admitJob completes a specification, which must belong to the caller, and checks it. It stores nothing.
func (m *Machine) admitJob(spec *apiv1.JobSpec, owner *apiv1.JobOwner) (job *apiv1.Job, warnings []string, refusal *apiv1.ErrorDetail) {
	if refusal := access.CheckDependencyAccess(&m.s.View, m.cmd.Principal, spec.Dependencies); refusal != nil {
		return nil, nil, refusal
	}
	if refusal := ledger.AwaitPredecessor(m.tx(), spec); refusal != nil {
		return nil, nil, refusal
	}
	admission.FillAccount(&m.s.View, spec, m.cmd.Principal)
	hasOwnTimeout, takesDefault := silence.HasOwnTimeout(spec), policy.TakesDefault(spec)
	diagnosis.FillAutoResume(spec, firstPartitionOf(&m.s.View, spec))
	if m.s.Level() >= level.ContinuedRuns && takesDefault && policy.Applies(spec) {
		spec.Recovery.IsPartitionDefault = true
	}
	chooseHangDetection(&m.s.View, spec, hasOwnTimeout)
	admission.FillRequeue(&m.s.View, spec)
	refusal, warnings = admission.ValidateSpec(&m.s.View, spec, m.cmd.Principal)
	if refusal == nil && firstPartitionOf(&m.s.View, spec).GetMaxMemoryPerCpuMb() > 0 {
		spec.Resources = admission.WithCPUsForMemory(spec.Resources, firstPartitionOf(&m.s.View, spec))
		refusal, warnings = admission.ValidateSpec(&m.s.View, spec, m.cmd.Principal)
	}
	if refusal == nil {
		refusal = cmp.Or(checkOutcomesKnown(&m.s.View, spec.Dependencies), admission.CheckSiteOptions(&m.s.View, spec.TaskOptions))
	}
	if refusal == nil {
		refusal = blobs.CheckSpec(m.tx(), spec)
	}
	if limit := m.s.Settings().MaxActiveJobs; refusal == nil && m.s.ActiveJobCount() >= int(limit) {
		refusal = txn.Refuse("JOBS_TOO_MANY", "jobs", "%d jobs are pending or running, which is the limit of this cluster; submit again when some have ended", limit)
	}
	if refusal == nil {
		refusal = admission.CheckUserJobs(m.tx(), owner)
	}
	if refusal != nil {
		return nil, nil, refusal
	}
	if spec.Nice < 0 && !access.IsOperator(&m.s.View, m.cmd.Principal) {
		spec.Nice = 0
	}
	job = &apiv1.Job{Revision: m.rev, Spec: spec, Owner: owner, Status: m.firstStatus(spec)}
	job.Status.ArrayIndexes = spec.Array
	return job, warnings, admission.CheckSubmission(&m.s.View, job)
}

// enqueueJob gives an admitted job its id and stores it.
func (m *Machine) enqueueJob(job *apiv1.Job, warnings []string) *apiv1.SubmitResult {
	spec := job.Spec
	id := m.s.TakeJobID()
	if id == 0 {
		return &apiv1.SubmitResult{Refusal: txn.Refuse("JOB_IDS_EXHAUSTED", "jobs", "all job ids have been used")}
	}
	job.Id, job.Trace = id, traceOf(m.cmd, spec)
	blobs.Hold(m.tx(), blobs.OfSpec(spec)...)
	if spec.Array != "" {
		job.Status.ArrayJobId = id
	}
	m.s.PutJob(job)
	notify.JobChanged(m.tx(), nil, job)
	m.reassess(job)
	return &apiv1.SubmitResult{JobId: id, Warnings: warnings}
}

// firstPartitionOf returns nil if that partition does not exist.
func firstPartitionOf(v *View, spec *apiv1.JobSpec) *apiv1.Partition {
	if len(spec.Partitions) > 0 {
		return v.Partition(spec.Partitions[0])
	}
	return v.DefaultPartition()
}

func (m *Machine) firstStatus(spec *apiv1.JobSpec) *apiv1.JobStatus {
	partition := firstPartitionOf(&m.s.View, spec)
	s := &apiv1.JobStatus{
		State: jobPending, SubmitTime: m.now(), EligibleTime: m.now(), Partition: partition.Name,
		Priority: priorityOf(spec), TimeLimitS: admission.FirstTimeLimit(&m.s.View, spec, partition),
	}
	if spec.BeginTime != nil && records.Later(spec.BeginTime, m.now()) {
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

// submitOnce submits the i-th job of a command, unless its idempotency key names a job already.
func (m *Machine) submitOnce(c *logv1.SubmitJobs, i int, owner *apiv1.JobOwner) *apiv1.SubmitResult {
	if len(c.Keys) == 0 || c.Keys[i].GetKey() == "" {
		return m.submit(c.Specs[i], owner, "")
	}
	key := c.Keys[i]
	if answer := requests.AnswerByKey(m.tx(), owner, key); answer != nil {
		return answer
	}
	result := m.submit(c.Specs[i], owner, key.Key)
	if result.Refusal == nil {
		requests.StoreKey(m.tx(), owner.Uid, key, result.JobId)
	}
	return result
}

// maxRecordedJobs is how many jobs of one submission have spans. They share one trace, which must stay small.
const maxRecordedJobs = 16

// traceOf returns the trace context for a job of the current submission; nil if it has none. Below feature level 8 a command with a
// trace context does not get here.
func traceOf(cmd *logv1.Command, spec *apiv1.JobSpec) *apiv1.TraceContext {
	submission := cmd.GetSubmitJobs()
	trace := submission.GetTrace()
	if !trace.GetRecorded() {
		return trace
	}
	first := submission.Specs[:min(len(submission.Specs), maxRecordedJobs)]
	if slices.Contains(first, spec) {
		return trace
	}
	return &apiv1.TraceContext{Traceparent: trace.Traceparent}
}

// Draft returns a job as it would wait if it were submitted now; nil if one of its partitions does not exist.
// admission.ValidateSpec says whether it would be accepted.
func Draft(v *View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.Job {
	partitions, refusal := records.CandidatePartitions(v, spec)
	if refusal != nil {
		return nil
	}
	first := partitions[0]
	spec = state.CopyJobSpec(spec)
	spec.Account, spec.Qos = quota.Named(v, spec, p)
	spec.Resources = admission.WithCPUsForMemory(spec.Resources, first)
	job := &apiv1.Job{
		Id: v.NextJobID(), Spec: spec, Owner: &apiv1.JobOwner{Uid: p.GetUid(), Gid: p.GetGid(), User: p.GetName()},
		Status: &apiv1.JobStatus{
			State: jobPending, SubmitTime: v.Now(), Partition: first.Name, Priority: priorityOf(spec), TimeLimitS: admission.FirstTimeLimit(v, spec, first),
		},
	}
	if quota.Enforced(v) {
		_ = admission.ChoosePartition(v, job) // A QOS may shorten the time limit. Whether limits refuse the job is for Apply to say.
	}
	return job
}

// showEndingState leaves failures out, after which a diagnosis may still restart the job.
func (m *Machine) showEndingState(job *apiv1.Job) {
	job.Status.EndingState = apiv1.JobState_JOB_STATE_UNSPECIFIED
	if !job.Status.Completing || job.Status.EndTime == nil || m.s.Level() < level.SlurmRecords {
		return
	}
	switch final := m.lastAttempt(job).GetFinalState(); final {
	case apiv1.JobState_JOB_STATE_CANCELLED, apiv1.JobState_JOB_STATE_COMPLETED, apiv1.JobState_JOB_STATE_TIMEOUT:
		job.Status.EndingState = final
	}
}
