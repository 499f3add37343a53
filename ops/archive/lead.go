package archive

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// The leader looks for old records four times in the archive delay, within these bounds.
	minLookSpacing, maxLookSpacing = 250 * time.Millisecond, 5 * time.Second
	// maxBatchSteps ends a batch of jobs with many steps early, for the same reason as archive.MaxBatchJobs.
	maxBatchSteps = 20_000
	// auditBacklog is how many audit records start a batch whatever their age. The state drops records at five times that.
	auditBacklog = 10_000
	// reopenAfter is how long a batch waits for a quorum before a new one replaces it. A store whose mark is ahead of the open
	// batch, as after a restore, can confirm only a later one.
	reopenAfter = 30 * time.Second
	// proposeTimeout bounds the wait for a commit.
	proposeTimeout = 10 * time.Second
)

var errNoQuorum = errors.New("fewer than a quorum of controllers could store them; their logs say why")

// lead moves records while this controller leads. A deposed leader does no harm: it cannot commit, and a batch that a quorum has on
// disk may be released by any leader.
func (k *Keeper) lead(ctx context.Context) {
	failures := warner{log: k.log}
	var fromID uint32
	for {
		view := k.replica.View()
		wait := min(max(archive.ArchiveDelay(view)/4, minLookSpacing), maxLookSpacing)
		// After a restore, nodes may report attempts of any job.
		if k.replica.Leader().IsSelf && view.Bootstrapped() && records.OpenRestore(view) == nil {
			var err error
			fromID, err = k.moveBatch(ctx, view, fromID)
			if err != nil {
				failures.warn(ctx, "finished jobs stay in the state for now", err)
				wait = retryPause
			} else if fromID != 0 {
				wait = 0
			}
		}
		if !wake.Sleep(ctx, wait) {
			return
		}
	}
}

// moveBatch completes the open batch, or a new one of the jobs from an id on. It returns where to go on at once; 0 if no more is due.
func (k *Keeper) moveBatch(ctx context.Context, view *fsm.View, fromID uint32) (nextID uint32, err error) {
	now := clustertime.Now()
	open := view.Archive().GetOpen()
	if open == nil || now.Sub(time.Unix(0, open.Batch)) > reopenAfter {
		var ids []uint32
		ids, nextID = selectJobs(view, now, fromID)
		if len(ids) == 0 && open == nil && !hasDueAudit(view, now) {
			return 0, nil
		}
		view, err = k.commit(ctx, &logv1.Command{Op: &logv1.Command_OpenBatch{OpenBatch: &logv1.OpenBatch{JobIds: ids}}})
		if err != nil {
			return 0, err
		}
	}
	batch := view.Archive().GetOpen().GetBatch()
	if batch == 0 { // a later leader has released it
		return 0, nil
	}
	if !k.isOnQuorum(ctx, view, batch) {
		return 0, errNoQuorum
	}
	_, err = k.commit(ctx, &logv1.Command{Op: &logv1.Command_ReleaseBatch{ReleaseBatch: &logv1.ReleaseBatch{Batch: batch}}})
	return nextID, err
}

// isOnQuorum counts only marks that equal the batch: a higher one is from another history, and its store never copied this batch.
func (k *Keeper) isOnQuorum(ctx context.Context, view *fsm.View, batch int64) bool {
	enough := func(answers []answer) bool {
		return isQuorum(k.replica.Servers(), answers, func(a answer) bool { return a.completeThrough == batch })
	}
	return enough(k.askMembers(ctx, view, batch, enough))
}

// commit returns a view in which a command is applied.
func (k *Keeper) commit(ctx context.Context, command *logv1.Command) (*fsm.View, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	result, err := k.cluster.ProposeAsLeader(ctx, command)
	if err != nil {
		return nil, err
	}
	if result.Refusal != nil {
		return nil, errors.New(result.Refusal.Sentence)
	}
	for {
		changed := k.replica.Changed()
		if view := k.replica.View(); records.CompareRevisions(view.Revision(), result.Revision) >= 0 {
			return view, nil
		}
		if !wake.SleepOrWake(ctx, proposeTimeout, changed) {
			return nil, ctx.Err()
		}
	}
}

// selectJobs returns the jobs of a batch, and where the next batch begins if this one is full.
func selectJobs(view *fsm.View, now time.Time, fromID uint32) (ids []uint32, nextID uint32) {
	soonest := now.Add(-archive.ArchiveDelay(view))
	latest := now.Add(-time.Duration(view.Settings().FinishedJobRetentionS) * time.Second)
	recalled := archive.RecentlyRecalled(view, now)
	awaited := sync.OnceValue(func() map[uint32]bool { return findAwaitedElements(view) })
	steps := 0
	for job := range view.ScanEndedJobs(fromID) {
		end := job.Status.EndTime.AsTime()
		if !end.Before(soonest) || recalled[state.Array(job)] || !archive.MayLeaveState(view, job) {
			continue
		}
		if !end.Before(latest) && isNeededInState(view, job) {
			continue
		}
		if outputs.IsListedEvaluation(view, job) || hasElementOutputs(job) && awaited()[job.Id] {
			continue
		}
		if len(ids) == archive.MaxBatchJobs || steps >= maxBatchSteps {
			return ids, job.Id
		}
		ids = append(ids, job.Id)
		for range view.Steps(job.Id) {
			steps++
		}
	}
	return ids, 0
}

// isNeededInState reports whether a job stays for all of finished_job_retention_s.
func isNeededInState(view *fsm.View, job *apiv1.Job) bool {
	// Apply decides by ledgers who wrote a checkpoint that a later job finds.
	hasLedger := len(view.Ledger(job.Id)) > 0
	return hasLedger || hasElementOutputs(job) || (job.Spec.Requeue && isTooLargeToRecall(view, job))
}

// hasElementOutputs reports whether a job has outputs that an element with aftercorr may get only when it is placed.
func hasElementOutputs(job *apiv1.Job) bool {
	return job.Status.ArrayJobId != 0 && job.Status.OutputsBlob != ""
}

// findAwaitedElements returns the ids of the array elements on which a pending element depends by aftercorr. They stay whatever
// their age, or that element would run without their outputs.
func findAwaitedElements(view *fsm.View) map[uint32]bool {
	awaited := map[uint32]bool{}
	for job := range view.ScanPendingJobs() {
		for _, d := range job.Spec.Dependencies {
			if d.Kind != apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING || job.Status.ArrayJobId == 0 {
				continue
			}
			for _, element := range view.ElementRecords(d.JobId, state.Elements(job), false) {
				awaited[element.Id] = true
			}
		}
	}
	return awaited
}

func isTooLargeToRecall(view *fsm.View, job *apiv1.Job) bool {
	const limit = archive.MaxRecallBytes / 2 // the other half is for the names of its blobs
	size := proto.Size(job)
	for attempt := range view.Attempts(job.Id) {
		size += proto.Size(attempt)
	}
	for step := range view.Steps(job.Id) {
		if size > limit {
			break
		}
		size += proto.Size(step)
	}
	return size > limit
}

func hasDueAudit(view *fsm.View, now time.Time) bool {
	for oldest := range view.AuditRecords(0) {
		return view.AuditRecordCount() >= auditBacklog || now.Sub(oldest.Time.AsTime()) > archive.ArchiveDelay(view)
	}
	return false
}
