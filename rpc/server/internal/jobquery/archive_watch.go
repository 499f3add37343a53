package jobquery

import (
	"context"
	"iter"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// addArchived adds an archived job to a message, and sends the message if it is full.
func (w *watch) addArchived(message **apiv1.WatchJobsResponse, job *apiv1.Job, steps []*apiv1.Step) error {
	batch := *message
	batch.Jobs, batch.Steps = append(batch.Jobs, job), append(batch.Steps, steps...)
	if len(batch.Jobs)+len(batch.Steps) < watchBatch {
		return nil
	}
	*message = &apiv1.WatchJobsResponse{}
	return w.send(batch)
}

// addMissedEnds adds the last changes of the jobs that ended and were archived while the watcher was away. The state remembers only
// their removal.
func (w *watch) addMissedEnds(ctx context.Context, message **apiv1.WatchJobsResponse, match *matcher, changes iter.Seq[fsm.Change]) error {
	moves := match.view.Archive().GetMoves()
	if moves == 0 || (w.seen != nil && w.seen.Archive().GetMoves() == moves) {
		return nil
	}
	var query store.Query
	for change := range changes {
		if change.Removed && !w.hasSeenEnd(change.Job) {
			query.JobIDs = append(query.JobIDs, change.Job)
		}
	}
	if len(query.JobIDs) > 0 && match.namesJobs() {
		query = match.namedQuery()
	}
	if len(query.JobIDs) == 0 && len(query.Elements) == 0 {
		return nil
	}
	match.visibleArchived = map[uint32]bool{}
	isNews := func(job *apiv1.Job) bool {
		match.visibleArchived[job.Id] = match.viewer.Sees(job)
		return fsm.CompareRevisions(job.Revision, w.after) > 0 && match.watched(job)
	}
	return w.service.eachSelectedJob(ctx, match, query, isNews, func(record *logv1.ArchivedJob) error {
		var steps []*apiv1.Step
		for _, step := range record.Steps {
			if fsm.CompareRevisions(step.Revision, w.after) > 0 {
				steps = append(steps, match.showStep(record.Job, step))
			}
		}
		return w.addArchived(message, match.viewer.Job(record.Job), steps)
	})
}

func (w *watch) hasSeenEnd(id uint32) bool {
	return w.seen != nil && fsm.Ended(w.seen.Job(id).GetStatus().GetState())
}
