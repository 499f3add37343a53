package store

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/checkpoint/usage"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// putUsage derives a job's row of the table usage, which spares reports the decoding of whole records. A job that never had an
// allocation gets no row.
func (w *writer) putUsage(record *logv1.ArchivedJob) error {
	job := usage.JobOf(record.Job, record.Attempts, record.Checkpoints, record.Job.Status.EndTime.AsTime())
	if len(job.Spans) == 0 {
		return nil
	}
	start, end := job.Spans[0].Start, job.Spans[len(job.Spans)-1].End
	_, err := w.exec("INSERT INTO usage VALUES (?, ?, ?, ?)", job.ID, start, end, withChecksum(job.Encode()))
	return err
}

// ScanUsage calls visit once for each job that had an allocation between start and end, until visit returns false. visit must not
// keep the job's spans. Each run of ids is read by a statement of its own, so a long scan does not make the write-ahead log grow.
func (s *Store) ScanUsage(ctx context.Context, start, end time.Time, visit func(usage.Job) bool) error {
	blocks, err := collect[int64](s.reads.QueryContext(ctx,
		"SELECT block FROM blocks WHERE last_end_ns >= ? AND first_submit_ns < ? ORDER BY block", boundNs(start, 0), boundNs(end, 0)))
	if err != nil {
		return s.classify(err)
	}
	for _, block := range blocks {
		if more, err := s.visitUsage(ctx, block, start, end, visit); err != nil || !more {
			return s.classify(err)
		}
	}
	return nil
}

// visitUsage reports whether visit wants more.
func (s *Store) visitUsage(ctx context.Context, block int64, start, end time.Time, visit func(usage.Job) bool) (more bool, err error) {
	rows, err := s.reads.QueryContext(ctx, "SELECT record FROM usage WHERE id >= ? AND id < ? AND end_ms > ? AND start_ms < ?",
		block<<blockBits, (block+1)<<blockBits, start.UnixMilli(), end.UnixMilli())
	if err != nil {
		return false, err
	}
	var job usage.Job
	return eachRecord(rows, func(encoded []byte) (bool, error) {
		err := job.Decode(encoded)
		return err == nil && visit(job), err
	})
}
