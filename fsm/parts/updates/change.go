package updates

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/jobedit"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// JobChange is one update request applied to one job record. It presents the change as a submission, so that servers and Apply
// can put it through the checks of a submission.
type JobChange struct {
	View    *state.View
	Job     *apiv1.Job
	Request *apiv1.UpdateJobRequest
	Caller  *apiv1.Principal
}

// ChangedRecords returns the records that a request changes when it names a job id: all records of an array, or the one job.
func ChangedRecords(v *state.View, r *apiv1.UpdateJobRequest, id uint32) []*apiv1.Job {
	if !namesRecords(r) || r.GetTop() {
		if records := slices.Collect(v.ArrayRecords(id, !r.GetRequeue())); len(records) > 0 {
			return records
		}
	}
	if job := v.Job(id); job != nil {
		return []*apiv1.Job{job}
	}
	return nil
}

// namesRecords reports whether a request's ids stand for single jobs, although an array's element may have the id of the array.
func namesRecords(r *apiv1.UpdateJobRequest) bool {
	return r.Attempt != 0 || r.GetReplace() != nil || r.GetRestart() != nil
}

// ChangedElements is ChangedRecords for elements of an array.
func ChangedElements(v *state.View, r *apiv1.UpdateJobRequest, elements *apiv1.ArrayElements) []*apiv1.Job {
	set, err := indexes.Read(elements.Indexes)
	if err != nil {
		return nil
	}
	return v.ElementRecords(elements.JobId, set, !r.GetRequeue())
}

// Owner returns the job's owner, in whose name the changed job is checked.
func (c JobChange) Owner() *apiv1.Principal { return records.OwnerOf(c.Job) }

// Permitted reports whether the caller may change the job at all.
func (c JobChange) Permitted() bool {
	return access.MayChangeJob(c.View, c.Caller, c.Job) && access.IsInScope(c.View, c.Caller, c.Job.Spec.Account) && access.CheckJobHost(c.View, c.Caller, c.Job) == nil
}

// Before returns a copy of the job's specification that names the job's partition.
func (c JobChange) Before() *apiv1.JobSpec {
	spec := state.CopyJobSpec(c.Job.Spec)
	if len(spec.Partitions) == 0 {
		spec.Partitions = []string{c.Job.Status.Partition}
	}
	return spec
}

// After returns the specification after the change. It is nil for a change that can give the job nothing: hold, suspend, resume,
// a step's time limit, shrinking, a repeated restart, and the release of a job that is not held. For top it lacks the new nice value, which TopNice returns.
func (c JobChange) After() *apiv1.JobSpec {
	spec := c.Before()
	switch change := c.Request.Change.(type) {
	case *apiv1.UpdateJobRequest_Hold:
		if change.Hold || c.Job.Status.Held == 0 {
			return nil
		}
	case *apiv1.UpdateJobRequest_Suspend, *apiv1.UpdateJobRequest_StepTimeLimit, *apiv1.UpdateJobRequest_Annotation:
		return nil
	case *apiv1.UpdateJobRequest_Edit:
		jobedit.Set(spec, change.Edit)
	case *apiv1.UpdateJobRequest_Policy:
		spec.Recovery = WithPolicyChange(spec.Recovery, change.Policy)
	case *apiv1.UpdateJobRequest_Priority:
		if change.Priority == 0 { // a hold
			return nil
		}
		spec.Priority = change.Priority
	case *apiv1.UpdateJobRequest_TimeLimitS:
		spec.TimeLimitS = change.TimeLimitS
	case *apiv1.UpdateJobRequest_Comment:
		spec.Comment = change.Comment
	case *apiv1.UpdateJobRequest_Name:
		spec.Name = change.Name
	case *apiv1.UpdateJobRequest_Partition:
		spec.Partitions = strings.Split(change.Partition, ",")
	case *apiv1.UpdateJobRequest_Nice:
		spec.Nice = change.Nice
	case *apiv1.UpdateJobRequest_Account:
		spec.Account = change.Account
		spec.Account, spec.Qos = quota.Named(c.View, spec, c.Owner())
	case *apiv1.UpdateJobRequest_Qos:
		spec.Qos = change.Qos
		spec.Account, spec.Qos = quota.Named(c.View, spec, c.Owner())
	case *apiv1.UpdateJobRequest_Reservation:
		setReservation(c.View, c.Job, spec, change.Reservation)
	case *apiv1.UpdateJobRequest_Dependency:
		spec.Dependencies = change.Dependency.GetDependencies()
		spec.AnyDependency = change.Dependency.GetAnyDependency()
	case *apiv1.UpdateJobRequest_BeginTime:
		spec.BeginTime = change.BeginTime
	case *apiv1.UpdateJobRequest_Deadline:
		spec.Deadline = change.Deadline
	case *apiv1.UpdateJobRequest_Resources:
		spec.Resources = change.Resources
	case *apiv1.UpdateJobRequest_Resize:
		if !records.IsElastic(c.Job) {
			return nil
		}
		spec.Resources = resizedRequest(spec.Resources, change.Resize)
	case *apiv1.UpdateJobRequest_Replace:
		spec.Resources = withExcluded(spec.Resources, change.Replace.GetNodes())
	case *apiv1.UpdateJobRequest_Restart:
		if restarts.IsRepeated(c.View, c.Job.Id, change.Restart) {
			return nil
		}
		spec = restarts.Changed(spec, c.View.Attempt(c.Job.Id, c.Job.Status.Attempt).GetRestart().GetPending(), change.Restart)
	case *apiv1.UpdateJobRequest_Role:
		jobroles.ApplyChange(spec, change.Role)
	case *apiv1.UpdateJobRequest_ArrayThrottle:
		spec.ArrayThrottle = change.ArrayThrottle
	}
	return spec
}

// Resubmission returns the specification that the owner must be able to submit for the change to be allowed, or nil if the change
// does not affect where, when or for whom the job runs. It leaves out what an operator granted and what has its own check.
func (c JobChange) Resubmission() *apiv1.JobSpec {
	if !c.affectsPlacement() {
		return nil
	}
	spec := c.After()
	spec.Priority, spec.SiteFactor, spec.AdminComment = 0, 0, ""
	spec.Array, spec.ArrayThrottle = "", 0
	spec.Dependencies, spec.Deadline = nil, nil
	if _, moves := c.Request.Change.(*apiv1.UpdateJobRequest_Partition); !moves {
		if most := c.View.Partition(c.Job.Status.Partition).GetMaxTimeS(); most != 0 {
			spec.TimeLimitS = min(spec.TimeLimitS, most)
		}
	}
	if c.returnsToReservation(spec) {
		spec.TimeLimitS = 1
	}
	return spec
}

func (c JobChange) affectsPlacement() bool {
	pending := c.Job.Status.State == records.JobPending
	operator := access.IsOperator(c.View, c.Caller)
	switch change := c.Request.Change.(type) {
	case *apiv1.UpdateJobRequest_Hold:
		return pending && !change.Hold && c.Job.Status.Held == records.HeldByUser && !operator
	case *apiv1.UpdateJobRequest_Requeue:
		return !pending && change.Requeue && c.Job.Spec.Requeue && !operator
	case *apiv1.UpdateJobRequest_TimeLimitS:
		return pending && operator && change.TimeLimitS > c.Job.Status.TimeLimitS // owners can only lower it
	case *apiv1.UpdateJobRequest_Partition, *apiv1.UpdateJobRequest_Account, *apiv1.UpdateJobRequest_Qos,
		*apiv1.UpdateJobRequest_Reservation, *apiv1.UpdateJobRequest_Resources, *apiv1.UpdateJobRequest_BeginTime:
		return pending
	case *apiv1.UpdateJobRequest_Edit:
		return pending && jobedit.AffectsPlacement(change.Edit)
	case *apiv1.UpdateJobRequest_Resize:
		return !pending && records.IsElastic(c.Job)
	case *apiv1.UpdateJobRequest_Replace:
		return !pending && c.Job.Spec.Requeue // It must still fit at its next restart.
	case *apiv1.UpdateJobRequest_Restart:
		releases := c.Job.Status.Held == records.HeldByUser && !operator
		isPossible := c.Job.Spec.Requeue && !state.Ended(c.Job.Status.State) && c.After() != nil
		return isPossible && (releases || restarts.ChangesSpec(change.Restart))
	default:
		return false
	}
}

// returnsToReservation reports whether the job ran in its reservation before. It then gets the time that is left there, whatever
// its time limit.
func (c JobChange) returnsToReservation(spec *apiv1.JobSpec) bool {
	last := c.View.Attempt(c.Job.Id, c.Job.Status.Attempt)
	return last.GetReservation() != "" && slices.Contains(reservations.WantedReservations(spec), last.Reservation)
}

// CheckRename refuses a new name from anybody but the owner if the name is part of a file name of the job: the caller would choose
// which file the owner's uid reads or overwrites.
func (c JobChange) CheckRename() *apiv1.ErrorDetail {
	if _, renames := c.Request.Change.(*apiv1.UpdateJobRequest_Name); !renames || access.IsOwner(c.Caller, c.Job) {
		return nil
	}
	spec := c.Job.Spec
	if slices.ContainsFunc([]string{spec.StdinPath, spec.StdoutPath, spec.StderrPath}, usesJobName) {
		return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(c.Job.Id), "job %d uses its name in a file name (%%x): only its owner %s may rename it",
			c.Job.Id, c.Job.Owner.User)
	}
	return nil
}

// usesJobName reports whether a file name pattern has %x, with or without a width.
func usesJobName(pattern string) bool {
	return slices.ContainsFunc(strings.Split(pattern, "%")[1:], func(directive string) bool {
		return strings.HasPrefix(strings.TrimLeft(directive, "0123456789"), "x")
	})
}

// guardedUpdate applies an update between the checks that every update shares. A server has made them already, but on an earlier
// state: two concurrent updates can each be valid and together be invalid.
func (m *Manager) guardedUpdate(r *apiv1.UpdateJobRequest, job *apiv1.Job) *apiv1.ErrorDetail {
	if m.State.Level() < level.CheckedUpdates {
		return m.update(r, job)
	}
	change := JobChange{View: m.View(), Job: job, Request: r, Caller: m.Caller()}
	if refusal := change.CheckRename(); refusal != nil {
		return refusal
	}
	hookSaw := m.Command.GetUpdateJobs().GetHookSaw()
	approved := job.Status.HookApproved
	changedSince := records.CompareRevisions(approved, hookSaw) > 0 && records.CompareRevisions(approved, m.Revision) != 0
	if hookSaw != nil && changedSince {
		return txn.Refuse("JOB_CHANGED", txn.JobSubject(job.Id), "job %d was changed while this update was being checked; repeat the update", job.Id)
	}
	if spec := change.Resubmission(); spec != nil {
		if refusal, _ := admission.ValidateSpec(m.View(), spec, change.Owner()); refusal != nil {
			return refusal
		}
	}
	if refusal := m.update(r, job); refusal != nil {
		return refusal
	}
	updated := m.State.Job(job.Id)
	if updated == nil || updated == job { // nothing changed
		return nil
	}
	if hookSaw != nil {
		updated = m.ChangeJob(updated, func(s *apiv1.JobStatus) { s.HookApproved = m.Revision })
	}
	if updated.Spec.Name != job.Spec.Name || r.GetDependency() != nil || state.Ended(job.Status.State) {
		m.Depend.ReopenSingleton(updated)
	}
	return nil
}

// RollbackTarget returns the checkpoint to which the change would roll the job back; nil if there is none.
func (c JobChange) RollbackTarget() *apiv1.Checkpoint {
	r := c.Request.GetRestart()
	if r == nil || r.FromStep == nil || restarts.IsRepeated(c.View, c.Job.Id, r) {
		return nil
	}
	return ledger.RollbackTarget(c.View, c.Job, r.GetFromStep())
}

// setReservation moves spec, which is a copy of a pending job's, into a reservation.
func setReservation(v *state.View, job *apiv1.Job, spec *apiv1.JobSpec, reservation string) {
	spec.Reservation = reservation
	if v.Level() >= level.FittedMoves {
		spec.TimeMinS = TimeMinInReservation(v, spec, job.Status.TimeLimitS)
	}
}

// TimeMinInReservation returns the minimum time limit of a job whose limit in force is limitS. A job that has asked for no limit, and is too
// long for a reservation that it names, accepts a tenth of that reservation, or an hour if that is less. The planner then gives it the time
// that is left, but no short gap between other jobs.
func TimeMinInReservation(v *state.View, spec *apiv1.JobSpec, limitS uint32) uint32 {
	const hourS = 3600
	hasOwnLimit := spec.TimeLimitS != 0 && spec.TimeLimitS != state.Unlimited
	if hasOwnLimit || spec.TimeMinS != 0 {
		return spec.TimeMinS
	}
	shortestS := int64(limitS)
	for _, name := range reservations.WantedReservations(spec) {
		if r := v.Entry(state.EntryReservation.Key(name)).GetReservation(); r != nil && !r.Flex {
			shortestS = min(shortestS, admission.TimeLeftIn(v, r, spec))
		}
	}
	if shortestS == int64(limitS) {
		return 0
	}
	return uint32(min(max(shortestS/10, 1), hourS))
}
