package updates

import (
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

// PublishOutputs adds to what the running attempt of a job published. It becomes the job's when the attempt ends well: see outputs.Settle.
func (m *Manager) PublishOutputs(p *logv1.PublishOutputs) *logv1.Result {
	job, refusal := access.OwnedJob(m.Tx, p.JobId)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	a := m.State.Attempt(job.Id, job.Status.Attempt)
	switch {
	case a == nil || a.State != records.AttemptRunning:
		return txn.Refused(txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d does not run; only a running job publishes outputs", job.Id))
	case p.Attempt != 0 && p.Attempt != a.Number:
		return txn.Refused(txn.Refuse("FENCE_STALE", txn.JobSubject(job.Id),
			"attempt %d of job %d has ended and its results were discarded: attempt %d is running", p.Attempt, job.Id, a.Number))
	}
	more := p.Json
	if p.JsonBlob != "" {
		if refusal := blobs.CheckReference(m.Tx, p.JsonBlob, "outputs", outputs.MaxOutputsBytes); refusal != nil {
			return txn.Refused(refusal)
		}
		more = m.State.Blob(p.JsonBlob).Data
	}
	var known []byte
	if a.OutputsBlob != "" {
		known = m.State.Blob(a.OutputsBlob).Data
	}
	merged, refusal := outputs.MergeOutputs(known, more)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	next := state.CopyAttempt(a)
	next.Revision, next.OutputsBlob = m.Revision, blobs.KeepGenerated(m.Tx, merged)
	m.notePublication(next)
	m.State.PutAttempt(next)
	blobs.DropGenerated(m.Tx, a.OutputsBlob)
	return &logv1.Result{Attempt: a.Number}
}

// notePublication records that an attempt publishes in this entry. The caller stores the attempt.
func (m *Manager) notePublication(a *apiv1.Attempt) {
	if m.State.Level() < level.Restores {
		return
	}
	a.Publications = publication.Merge(a.Publications, []*apiv1.Revision{m.Revision})
	m.State.Touch(a.Placement.Groups[0].Nodes[0])
}
