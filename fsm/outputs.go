package fsm

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
)

// publishOutputs adds to what the running attempt of a job published. It becomes the job's when the attempt ends well: see outputs.Settle.
func (m *Machine) publishOutputs(p *logv1.PublishOutputs) *logv1.Result {
	job, refusal := access.OwnedJob(m.tx(), p.JobId)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	a := m.s.Attempt(job.Id, job.Status.Attempt)
	switch {
	case a == nil || a.State != attemptRunning:
		return txn.Refused(txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d does not run; only a running job publishes outputs", job.Id))
	case p.Attempt != 0 && p.Attempt != a.Number:
		return txn.Refused(txn.Refuse("FENCE_STALE", txn.JobSubject(job.Id),
			"attempt %d of job %d has ended and its results were discarded: attempt %d is running", p.Attempt, job.Id, a.Number))
	}
	more := p.Json
	if p.JsonBlob != "" {
		if refusal := blobs.CheckReference(m.tx(), p.JsonBlob, "outputs", outputs.MaxOutputsBytes); refusal != nil {
			return txn.Refused(refusal)
		}
		more = m.s.Blob(p.JsonBlob).Data
	}
	var known []byte
	if a.OutputsBlob != "" {
		known = m.s.Blob(a.OutputsBlob).Data
	}
	merged, refusal := outputs.MergeOutputs(known, more)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	next := state.CopyAttempt(a)
	next.Revision, next.OutputsBlob = m.rev, blobs.KeepGenerated(m.tx(), merged)
	m.notePublication(next)
	m.s.PutAttempt(next)
	blobs.DropGenerated(m.tx(), a.OutputsBlob)
	return &logv1.Result{Attempt: a.Number}
}

// forgetOutputs drops what an attempt published that did not end well. The caller stores the attempt.
func (m *Machine) forgetOutputs(a *apiv1.Attempt) {
	blobs.DropGenerated(m.tx(), a.OutputsBlob)
	a.OutputsBlob = ""
}

// handOver keeps for jobs that wait for a whole array what one element of it published: the element may be gone when the last one has ended.
func (m *Machine) handOver(producer *apiv1.Job, ids []uint32) {
	for _, id := range ids {
		if job := m.s.Job(id); job != nil && job.Status.State == jobPending && outputs.IsProducerFor(producer, job) {
			m.changeJob(job, func(s *apiv1.JobStatus) { outputs.GiveInputs(m.tx(), s, []*apiv1.Job{producer}) })
		}
	}
}

// handOverByElement gives a record of its own, and so its inputs, to each element whose corresponding element has outputs. Those may
// have left the state when it is placed. The outputs of a larger array are taken only then, or withheld if they have left already.
// It returns the record of the remaining elements.
func (m *Machine) handOverByElement(job *apiv1.Job, c dependency.Condition) *apiv1.Job {
	isByElement := c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && !c.One && job.Status.ArrayJobId != 0
	if m.s.Level() < level.WholeResults || !isByElement || c.Never {
		return job
	}
	isArchived := slices.ContainsFunc(m.cmd.ArchiveLookup.GetOutcomes(), func(o *logv1.JobOutcome) bool { return o.ArrayJobId == c.Job })
	if result, _ := verdictOn(&m.s.View, job, &c); result != fulfilled || state.Elements(job).Count() == 1 && !isArchived {
		return job
	}
	producers := outputs.FindProducers(&m.s.View, job, dependency.Condition{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, Job: c.Job})
	if !outputs.AreWithinLimits(&m.s.View, producers) {
		if isArchived { // The lookup has not brought all of them.
			return m.changeJob(job, func(s *apiv1.JobStatus) { outputs.GiveInputs(m.tx(), s, producers) })
		}
		return job
	}
	for _, producer := range producers {
		if some, rest := state.Elements(job).Split(state.Elements(producer)); !some.Empty() && !rest.Empty() {
			m.onPart(job, some, m.reassess)
			job = m.s.Job(job.Id)
		}
	}
	return job
}

// holdWithoutInputs holds a job that could start, but would get none of its dependencies' outputs. A release lets it run so.
func (m *Machine) holdWithoutInputs(before, s *apiv1.JobStatus) {
	lacksInputs := func(s *apiv1.JobStatus) bool { return s.InputsWithheld && s.Dependency == "" }
	if s.State != jobPending || !lacksInputs(s) || lacksInputs(before) {
		return
	}
	s.Held, s.EligibleTime = max(s.Held, heldByUser), nil
	s.Reason = standing(s)
	s.Sentence = fmt.Sprintf("held, because the outputs of its dependencies exceed the limit of %d jobs or %d MiB; "+
		"collect them in smaller groups, or release the job to run it without MUSTER_OUTPUTS", outputs.MaxInputs, outputs.MaxInputsBytes>>20)
	m.noteHeldByMuster(s)
}

// refreshHolders replaces the earlier outputs of a job that has just completed again, in the jobs that have yet to start.
func (m *Machine) refreshHolders(producer *apiv1.Job) {
	hasCompletedAgain := producer.Status.State == jobCompleted && producer.Status.Attempt > 1
	if m.s.Level() < level.FreshInputs || !hasCompletedAgain {
		return
	}
	for _, id := range m.s.InputHolders(state.Array(producer)) {
		holder := m.s.Job(id)
		isRestarting := m.lastAttempt(holder).GetFinalState() == jobPending
		if !isRestarting && outputs.HasInputFrom(holder, producer) {
			m.changeJob(holder, func(s *apiv1.JobStatus) { outputs.ReplaceInput(m.tx(), holder, s, producer) })
		}
	}
}
