package store

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint/usage"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// putUsage derives a job's row of the table usage, which spares reports the decoding of whole records. A job that never had an
// allocation gets no row.
func (w *writer) putUsage(record *logv1.ArchivedJob) error {
	job := usageOf(record)
	if len(job.Spans) == 0 {
		return nil
	}
	start, end := job.Spans[0].Start, job.Spans[len(job.Spans)-1].End
	_, err := w.exec("INSERT INTO usage VALUES (?, ?, ?, ?)", job.ID, start, end, withChecksum(job.Encode()))
	return err
}

func usageOf(record *logv1.ArchivedJob) usage.Job {
	return usage.JobOf(record.Job, record.Attempts, record.Checkpoints, record.Job.Status.EndTime.AsTime())
}

// ScanUsage calls visit once for each job that had an allocation between start and end, until visit returns false. visit must not
// keep the job's spans. Each run of ids is read by a statement of its own, so a long scan does not make the write-ahead log grow.
func (s *Store) ScanUsage(ctx context.Context, start, end time.Time, visit func(usage.Job) bool) error {
	var job usage.Job
	return s.scanAllocated(ctx, "SELECT record FROM usage", start, end, func(encoded []byte) (bool, error) {
		err := job.Decode(encoded)
		return err == nil && visit(job), err
	})
}

// ScanUsageWithPartitions is ScanUsage with Job.Partition and Job.Name. Only the whole records have those, so it is slower.
func (s *Store) ScanUsageWithPartitions(ctx context.Context, start, end time.Time, visit func(usage.Job) bool) error {
	const selection = "SELECT records.record FROM usage CROSS JOIN records USING (id)"
	return s.scanAllocated(ctx, selection, start, end, func(encoded []byte) (bool, error) {
		record := &logv1.ArchivedJob{}
		err := proto.Unmarshal(encoded, record)
		return err == nil && visit(usageOf(record)), err
	})
}

// scanAllocated visits what a statement selects for the rows of the table usage that overlap a period.
func (s *Store) scanAllocated(ctx context.Context, selection string, start, end time.Time, visit func([]byte) (bool, error)) error {
	blocks, err := collect[int64](s.reads.QueryContext(ctx,
		"SELECT block FROM blocks WHERE last_end_ns >= ? AND first_submit_ns < ? ORDER BY block", boundNs(start, 0), boundNs(end, 0)))
	if err != nil {
		return s.classify(err)
	}
	for _, block := range blocks {
		rows, err := s.reads.QueryContext(ctx, selection+" WHERE id >= ? AND id < ? AND end_ms > ? AND start_ms < ?",
			block<<blockBits, (block+1)<<blockBits, start.UnixMilli(), end.UnixMilli())
		if err != nil {
			return s.classify(err)
		}
		if more, err := eachRecord(rows, visit); err != nil || !more {
			return s.classify(err)
		}
	}
	return nil
}
