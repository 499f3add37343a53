package ledger

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	originUnspecified = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED
	originOwn         = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
	originUncertain   = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNCERTAIN
	originCommitted   = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
	originForeign     = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN
)

// AttributedLedger returns a job's ledger with the origin of every entry that is not pruned. For those that were entered below feature level
// 8 it is worked out from the jobs that the view still has.
func AttributedLedger(v *state.View, job *apiv1.Job) []*apiv1.Checkpoint {
	ledger := slices.Clone(v.Ledger(job.Id))
	var paths []string
	for _, c := range ledger {
		if c.Origin == originUnspecified && !c.Pruned {
			paths = append(paths, c.Path)
		}
	}
	if len(paths) == 0 {
		return ledger
	}
	self, others := writerOfJob(v, job), otherWriters(v, job, paths)
	for i, c := range ledger {
		if c.Origin == originUnspecified && !c.Pruned {
			ledger[i] = state.CopyCheckpoint(c)
			setOrigin(ledger[i], checkpoint.Attribute(c, self, others), checkpoint.IsCommitted(c))
		}
	}
	return ledger
}

func setOrigin(c *apiv1.Checkpoint, a checkpoint.Attribution, committed bool) {
	c.Origin, c.OtherJobId, c.Shared = a.Origin, a.OtherJob, a.Shared
	if committed {
		c.Origin = originCommitted
	}
	if committed && !c.Shared {
		c.OtherJobId = 0
	}
}

func writerOfJob(v *state.View, job *apiv1.Job) checkpoint.Writer {
	return checkpoint.Writer{Job: job, Attempts: slices.Collect(v.Attempts(job.Id)), Ledger: v.Ledger(job.Id)}
}

// otherWriters returns the other jobs that declared a directory above one of the paths, or that commit checkpoints. Only the same user's jobs
// count: another user must not be able to keep a job from resuming by declaring its directory. Agents tell users' files apart by their owner.
func otherWriters(v *state.View, job *apiv1.Job, paths []string) []checkpoint.Writer {
	var writers []checkpoint.Writer
	consider := func(id uint32) {
		other := v.Job(id)
		if id == job.Id || other == nil || other.Owner.GetUid() != job.Owner.GetUid() {
			return
		}
		declares := slices.ContainsFunc(paths, func(p string) bool { return checkpoint.DeclaredAbove(other, p) != "" })
		if declares || !checkpoint.IsFound(v.Ledger(id)) && commitsCheckpoints(other, v.Ledger(id)) {
			writers = append(writers, writerOfJob(v, other))
		}
	}
	for ledger := range v.Ledgers() {
		consider(ledger.JobId)
	}
	previous := uint32(0)
	for a := range v.LiveAttempts() {
		if a.JobId != previous && v.LedgerRecord(a.JobId) == nil {
			consider(a.JobId)
		}
		previous = a.JobId
	}
	return writers
}

// commitsCheckpoints reports whether a job may have entries outside the directories that it declared. Only the last few entries are looked
// at: this runs for every job of a user whenever one of them enters a checkpoint.
func commitsCheckpoints(job *apiv1.Job, ledger []*apiv1.Checkpoint) bool {
	const recent = 4
	if len(job.Spec.GetCheckpoint().GetDirectories()) == 0 {
		return len(ledger) > 0
	}
	return slices.ContainsFunc(ledger[max(0, len(ledger)-recent):], checkpoint.IsCommitted)
}

// attribute sets the origin of a checkpoint that is about to be entered, and marks it as shared in the ledgers of other jobs that have it.
// The result is stored because it rests on jobs that leave the state after they have ended.
func attribute(tx txn.Tx, e *apiv1.Checkpoint, committed bool) {
	e.RivalJobId, e.RivalDeclares = 0, false
	if e.FoundDirectory != "" { // admit has judged it, and a guess must not change the ledgers of other jobs.
		setOrigin(e, checkpoint.Attribution{Origin: originOwn}, false)
		return
	}
	v := tx.View()
	job := v.Job(e.JobId)
	others := otherWriters(v, job, []string{e.Path})
	self := writerOfJob(v, job)
	isNamed := e.Origin == originOwn // by the agent
	at := recovery.Find(self.Ledger, e.Path)
	if at >= 0 && checkpoint.SameSave(self.Ledger[at], e) {
		e.WriteEvidence = cmp.Or(e.WriteEvidence, self.Ledger[at].WriteEvidence)
	}
	setOrigin(e, checkpoint.Attribute(e, self, others), committed)
	if v.Level() >= level.OwnSaves && !isNamed {
		noteRival(v, e, self, others)
	}
	if at >= 0 {
		inheritOrigin(e, self.Ledger[at], isNamed)
		inheritRival(e, self.Ledger[at], isNamed)
	}
	if e.Origin == originCommitted {
		e.WeightsOnly = false // the training code says that it goes on from there
	}
	for _, other := range others {
		markShared(tx, other, job, e)
	}
}

// ReconcileWithCommit reports whether a scan's entry may replace a commit of the same path, and gives it the committed step if the files
// are the same. A commit outranks a scan's doubts: the files are compared with it before a resume.
func ReconcileWithCommit(v *state.View, job uint32, scanned *apiv1.Checkpoint) (mayReplace bool) {
	ledger := v.Ledger(job)
	at := recovery.Find(ledger, scanned.Path)
	if at < 0 {
		return true
	}
	commit := ledger[at]
	hasLeftPath := commit.AsidePath != "" && commit.ManifestHash != scanned.ManifestHash && v.Level() >= level.UncommittedSaves
	if !checkpoint.IsCommitted(commit) || commit.Torn || commit.Pruned || hasLeftPath {
		return true
	}
	isSavedAgain := scanned.ManifestHash != commit.ManifestHash && (commit.ModifyTime == nil || records.Nanos(scanned.ModifyTime) > records.Nanos(commit.ModifyTime))
	switch scanned.Verdict {
	case apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE:
		if !isSavedAgain {
			scanned.Step = commit.Step
		}
		return true
	case apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN:
		return isSavedAgain && v.Job(job).Spec.GetCheckpoint().GetAcceptUnknown()
	default:
		return false
	}
}

// enterAttributed is recovery.Enter for an entry that has its origin. Committing what a scan has entered changes the entry's origin, and
// so does a name that the agent has confirmed since.
func enterAttributed(tx txn.Tx, ledger []*apiv1.Checkpoint, e *apiv1.Checkpoint) ([]*apiv1.Checkpoint, *apiv1.Checkpoint) {
	job := tx.State.Job(e.JobId)
	weighed := withOrigins(tx, job, append(slices.Clone(ledger), e))
	e.Origin, e.OtherJobId = weighed[len(ledger)].Origin, weighed[len(ledger)].OtherJobId
	// A full ledger never forgets the entry to resume from, so it must be known now whether that is the new one.
	e.Excluded = findExclusions(tx.View(), job, weighed)[len(ledger)]
	next, entered := recovery.Enter(ledger, e)
	isCommitted := e.Origin == originCommitted && entered.Origin != originCommitted
	isConfirmed := e.Origin == originOwn && entered.Origin == originUncertain
	if isCommitted || isConfirmed {
		e.Fence, e.Regressed, e.Pinned = entered.Fence, entered.Regressed, entered.Pinned
		next, entered = slices.Clone(ledger), e
		next[recovery.Find(next, e.Path)] = e
	}
	return withExclusions(tx, job, next), entered
}

// inheritOrigin keeps what was known when the same save was entered before: a later attempt finds it again, perhaps after the other job has
// left the state.
func inheritOrigin(e, before *apiv1.Checkpoint, isNamed bool) {
	if before.Origin == originUnspecified || !checkpoint.SameSave(before, e) {
		return
	}
	isConfirmed := isNamed && e.Origin == originOwn && before.Origin == originUncertain
	if e.Origin != originCommitted && !isConfirmed {
		e.Origin = before.Origin
	}
	e.Shared, e.Excluded = e.Shared || before.Shared, before.Excluded
	if before.Origin == originOwn && !e.Shared {
		e.OtherJobId = 0 // another job beside an own entry would mean that only the name speaks for it
	}
	e.OtherJobId = cmp.Or(before.OtherJobId, e.OtherJobId)
}

func markShared(tx txn.Tx, other checkpoint.Writer, job *apiv1.Job, e *apiv1.Checkpoint) {
	ledger, changed := other.Ledger, false
	for i, c := range other.Ledger {
		losesClaim := e.Origin == originCommitted && !checkpoint.IsCommitted(c) && c.Origin != originForeign
		if !checkpoint.SameSave(c, e) || (c.Shared && !losesClaim) || checkpoint.IsSiblingsView(e, job, other.Job) {
			continue
		}
		if checkpoint.IsBystandersView(e, job, c) {
			continue
		}
		changed = true
		ledger = recovery.Change(ledger, i, func(c *apiv1.Checkpoint) {
			c.Shared, c.OtherJobId, c.Revision = true, cmp.Or(c.OtherJobId, e.JobId), tx.Revision
			if losesClaim {
				c.Origin, c.OtherJobId, c.RivalJobId = originForeign, e.JobId, 0
			}
		})
	}
	if changed {
		putLedger(tx, other.Job.Id, withExclusions(tx, other.Job, ledger))
	}
}

// PutChanged stores a ledger in which entries have become torn or pruned, which may leave a step without one of its parts.
func PutChanged(tx txn.Tx, job *apiv1.Job, ledger []*apiv1.Checkpoint) {
	if tx.State.Level() >= level.CheckpointOrigins {
		ledger = withExclusions(tx, job, ledger)
	}
	putLedger(tx, job.Id, ledger)
}

// findExclusions returns, for each entry, whether the job must not resume from it.
func findExclusions(v *state.View, job *apiv1.Job, ledger []*apiv1.Checkpoint) []bool {
	find := checkpoint.ExcludedBeside
	if v.Level() >= level.TrainingSteps {
		find = checkpoint.ExcludedInStages
	}
	if v.Level() >= level.OptionalExports {
		find = checkpoint.ExcludedDespiteExports
	}
	if v.Level() >= level.OwnSaves {
		find = checkpoint.ExcludedAmongRivals
	}
	return find(job, ledger, func(c *apiv1.Checkpoint) bool {
		other := v.Job(c.OtherJobId)
		if other == nil {
			return c.Excluded // what was decided while the other job was in the state stands
		}
		return writerOfJob(v, job).RanBeside(writerOfJob(v, other))
	})
}

// withExclusions returns the ledger with exactly those entries excluded that the job must not resume from.
func withExclusions(tx txn.Tx, job *apiv1.Job, ledger []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	ledger = withOrigins(tx, job, ledger)
	for i, excluded := range findExclusions(tx.View(), job, ledger) {
		if ledger[i].Excluded != excluded {
			ledger = recovery.Change(ledger, i, func(c *apiv1.Checkpoint) { c.Excluded, c.Revision = excluded, tx.Revision })
		}
	}
	return ledger
}
