package restore

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// IsLostCommit reports whether a node remembers a committed checkpoint that the restore has lost, and that nothing has superseded.
func IsLostCommit(v *state.View, restore *logv1.Restore, past *logv1.PastAttempt) bool {
	lost, job := past.GetCommitted(), recordOf(v, past)
	if lost == nil || job == nil || state.Elements(job).Count() > 1 || ledger.CheckEntry(lost) != nil {
		return false
	}
	if records.CompareRevisions(lost.Revision, restore.StateRevision) <= 0 || lost.Revision.GetIncarnation() >= restore.Incarnation {
		return false
	}
	return !slices.ContainsFunc(v.Ledger(job.Id), func(c *apiv1.Checkpoint) bool { return supersedesLostCommit(restore, c, lost) })
}

// supersedesLostCommit reports whether an entry is the lost commit itself, or a later save that was entered after the restore.
func supersedesLostCommit(restore *logv1.Restore, entry, lost *apiv1.Checkpoint) bool {
	isCommitted, isSamePath := checkpoint.IsCommitted(entry), entry.Path == lost.Path
	if isSamePath && entry.ManifestHash == lost.ManifestHash {
		return isCommitted
	}
	isEarlierSave := entry.Step < lost.Step
	if entry.ModifyTime != nil && lost.ModifyTime != nil {
		isEarlierSave = records.Later(lost.ModifyTime, entry.ModifyTime)
	}
	return records.Later(entry.CommitTime, restore.Time) && !isEarlierSave && (isCommitted || isSamePath)
}

// recommit enters a lost commit again, so that the job does not restart from an older checkpoint. Its files are verified before a resume.
func (m *Manager) recommit(restore *logv1.Restore, past *logv1.PastAttempt) {
	if !IsLostCommit(m.View(), restore, past) {
		return
	}
	job := recordOf(m.View(), past)
	writer := ledger.WriterOf(m.View(), m.LastAttempt(job)) // the state may lack the attempt that wrote it
	m.Progress.EnterCheckpoint(&apiv1.Attempt{JobId: job.Id}, writer, past.Committed, true)
}
