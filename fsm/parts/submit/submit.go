package submit

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/requests"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// maxJobsPerCommand bounds the jobs of one submission, as the protocol says.
const maxJobsPerCommand = 1000

// SubmitJobs stores jobs; each is accepted or refused by itself.
func (m *Manager) SubmitJobs(c *logv1.SubmitJobs) *logv1.Result {
	if len(c.Specs) == 0 || len(c.Specs) > maxJobsPerCommand {
		return txn.Refused(txn.Refuse("TOO_MANY", "jobs", "a submission has 1 to %d jobs, this one has %d", maxJobsPerCommand, len(c.Specs)))
	}
	if refusal := requests.CheckKeys(c); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.Store(m.Tx, c.Blobs); refusal != nil {
		return txn.Refused(refusal)
	}
	p := m.Caller()
	owner := &apiv1.JobOwner{Uid: p.Uid, Gid: p.Gid, User: p.Name}
	result := &logv1.Result{Submitted: make([]*apiv1.SubmitResult, len(c.Specs))}
	for i := range c.Specs {
		result.Submitted[i] = m.submitOnce(c, i, owner)
	}
	return result
}

// submit admits and stores one job. key is its idempotency key, or empty.
func (m *Manager) submit(spec *apiv1.JobSpec, owner *apiv1.JobOwner, key string) *apiv1.SubmitResult {
	job, warnings, refusal := m.admitJob(spec, owner)
	if refusal == nil {
		refusal = m.admitEvaluation(spec.Evaluation, owner)
	}
	if refusal != nil {
		return &apiv1.SubmitResult{Refusal: refusal}
	}
	if answer := keepEarlierSuccessor(m.Tx, job); answer != nil {
		return answer
	}
	if m.State.Level() >= level.PipelineEvents {
		job.Status.IdempotencyKey = key
	}
	return m.enqueueJob(job, warnings)
}

// keepEarlierSuccessor answers a submission that a restart has only repeated; otherwise it returns nil.
func keepEarlierSuccessor(tx txn.Tx, job *apiv1.Job) *apiv1.SubmitResult {
	a, earlier := scripts.FindEarlierSuccessor(tx.View(), job)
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
func (m *Manager) admitJob(spec *apiv1.JobSpec, owner *apiv1.JobOwner) (job *apiv1.Job, warnings []string, refusal *apiv1.ErrorDetail) {
	if refusal := access.CheckDependencyAccess(m.View(), m.Caller(), spec.Dependencies); refusal != nil {
		return nil, nil, refusal
	}
	if refusal := ledger.AwaitPredecessor(m.Tx, spec); refusal != nil {
		return nil, nil, refusal
	}
	if refusal := recovery.CheckNewRoles(spec); refusal != nil {
		return nil, nil, refusal
	}
	recovery.FillRoles(spec)
	admission.FillAccount(m.View(), spec, m.Caller())
	hasOwnTimeout, takesDefault := silence.HasOwnTimeout(spec), policy.TakesDefault(spec)
	diagnosis.FillAutoResume(spec, FirstPartitionOf(m.View(), spec))
	if m.State.Level() >= level.ContinuedRuns && takesDefault && policy.Applies(spec) {
		spec.Recovery.IsPartitionDefault = true
	}
	ChooseHangDetection(m.View(), spec, hasOwnTimeout)
	admission.FillRequeue(m.View(), spec)
	refusal, warnings = admission.ValidateSpec(m.View(), spec, m.Caller())
	if refusal == nil {
		raised := admission.WithDefaultCPUs(m.View(), spec.Resources, FirstPartitionOf(m.View(), spec))
		if raised != spec.Resources {
			spec.Resources = raised
			refusal, warnings = admission.ValidateSpec(m.View(), spec, m.Caller())
		}
	}
	if refusal == nil {
		refusal = cmp.Or(depend.CheckOutcomesKnown(m.View(), spec.Dependencies), admission.CheckSiteOptions(m.View(), spec.TaskOptions))
	}
	if refusal == nil {
		refusal = blobs.CheckSpec(m.Tx, spec)
	}
	if limit := m.State.Settings().MaxActiveJobs; refusal == nil && m.State.ActiveJobCount() >= int(limit) {
		refusal = txn.Refuse("JOBS_TOO_MANY", "jobs", "%d jobs are pending or running, which is the limit of this cluster; submit again when some have ended", limit)
	}
	if refusal == nil {
		refusal = admission.CheckUserJobs(m.Tx, owner)
	}
	if refusal != nil {
		return nil, nil, refusal
	}
	if spec.Nice < 0 && !access.IsOperator(m.View(), m.Caller()) {
		spec.Nice = 0
	}
	job = &apiv1.Job{Revision: m.Revision, Spec: spec, Owner: owner, Status: m.FirstStatus(spec)}
	job.Status.ArrayIndexes = spec.Array
	return job, warnings, admission.CheckSubmission(m.View(), job)
}

// enqueueJob gives an admitted job its id and stores it.
func (m *Manager) enqueueJob(job *apiv1.Job, warnings []string) *apiv1.SubmitResult {
	spec := job.Spec
	id := m.State.TakeJobID()
	if id == 0 {
		return &apiv1.SubmitResult{Refusal: txn.Refuse("JOB_IDS_EXHAUSTED", "jobs", "all job ids have been used")}
	}
	job.Id, job.Trace = id, traceOf(m.Command, spec)
	blobs.Hold(m.Tx, blobs.OfSpec(spec)...)
	if spec.Array != "" {
		job.Status.ArrayJobId = id
	}
	m.State.PutJob(job)
	notify.JobChanged(m.Tx, nil, job)
	m.Depend.Reassess(job)
	return &apiv1.SubmitResult{JobId: id, Warnings: warnings}
}

// FirstPartitionOf returns nil if that partition does not exist.
func FirstPartitionOf(v *state.View, spec *apiv1.JobSpec) *apiv1.Partition {
	if len(spec.Partitions) > 0 {
		return v.Partition(spec.Partitions[0])
	}
	return v.DefaultPartition()
}

// FirstStatus returns the status of a job that is submitted now.
func (m *Manager) FirstStatus(spec *apiv1.JobSpec) *apiv1.JobStatus {
	partition := FirstPartitionOf(m.View(), spec)
	s := &apiv1.JobStatus{
		State: records.JobPending, SubmitTime: m.Now(), EligibleTime: m.Now(), Partition: partition.Name,
		Priority: records.PriorityOf(spec), TimeLimitS: admission.FirstTimeLimit(m.View(), spec, partition),
	}
	if spec.BeginTime != nil && records.Later(spec.BeginTime, m.Now()) {
		s.EligibleTime, s.Reason = spec.BeginTime, apiv1.WaitReason_WAIT_REASON_BEGIN_TIME
	}
	if len(spec.Dependencies) > 0 {
		s.Dependency, s.Reason, s.EligibleTime = depend.Conditions(spec.Dependencies, spec.AnyDependency), records.ReasonDepends, nil
	}
	if spec.Hold {
		s.Held, s.Reason, s.EligibleTime = records.HeldByUser, apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER, nil
	}
	return s
}

// submitOnce submits the i-th job of a command, unless its idempotency key names a job already.
func (m *Manager) submitOnce(c *logv1.SubmitJobs, i int, owner *apiv1.JobOwner) *apiv1.SubmitResult {
	if len(c.Keys) == 0 || c.Keys[i].GetKey() == "" {
		return m.submit(c.Specs[i], owner, "")
	}
	key := c.Keys[i]
	if answer := requests.AnswerByKey(m.Tx, owner, key); answer != nil {
		return answer
	}
	result := m.submit(c.Specs[i], owner, key.Key)
	if result.Refusal == nil {
		requests.StoreKey(m.Tx, owner.Uid, key, result.JobId)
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
func Draft(v *state.View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.Job {
	partitions, refusal := records.CandidatePartitions(v, spec)
	if refusal != nil {
		return nil
	}
	first := partitions[0]
	spec = state.CopyJobSpec(spec)
	spec.Account, spec.Qos = quota.Named(v, spec, p)
	spec.Resources = admission.WithDefaultCPUs(v, spec.Resources, first)
	job := &apiv1.Job{
		Id: v.NextJobID(), Spec: spec, Owner: &apiv1.JobOwner{Uid: p.GetUid(), Gid: p.GetGid(), User: p.GetName()},
		Status: &apiv1.JobStatus{
			State: records.JobPending, SubmitTime: v.Now(), Partition: first.Name, Priority: records.PriorityOf(spec), TimeLimitS: admission.FirstTimeLimit(v, spec, first),
		},
	}
	if quota.Enforced(v) {
		_ = admission.ChoosePartition(v, job) // A QOS may shorten the time limit. Whether limits refuse the job is for Apply to say.
	}
	return job
}

// ChooseHangDetection is for a specification that has just got its defaults.
func ChooseHangDetection(v *state.View, spec *apiv1.JobSpec, hasOwnTimeout bool) {
	if v.Level() >= level.WatchedSilences && policy.Applies(spec) && !hasOwnTimeout {
		spec.Recovery.Hang.NeedsTwoSignals = true
	}
}
