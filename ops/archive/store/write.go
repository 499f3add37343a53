package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Batch is what leaves the state together.
type Batch struct {
	// Name is the batch's state time in nanoseconds.
	Name  int64
	Jobs  []*logv1.ArchivedJob
	Blobs []*logv1.ArchivedBlob
	Audit iter.Seq[*apiv1.AuditRecord]
}

// Append stores a batch and marks the store as complete through it, in one transaction that is on disk when Append returns. The
// caller must know that the store has every batch before it.
func (s *Store) Append(ctx context.Context, batch Batch) error {
	mark := s.Mark()
	mark.CompleteThrough = batch.Name
	return s.update(ctx, func(w *writer) error {
		for _, record := range batch.Jobs {
			encoded, err := proto.Marshal(record)
			if err != nil {
				return err
			}
			if err := w.putJob(batch.Name, record, encoded); err != nil {
				return err
			}
		}
		for _, blob := range batch.Blobs {
			if err := w.putBlob(batch.Name, blob); err != nil {
				return err
			}
		}
		if batch.Audit != nil {
			for record := range batch.Audit {
				if err := w.putAudit(batch.Name, record); err != nil {
					return err
				}
			}
		}
		return w.setMark(mark)
	})
}

// SetMark replaces the mark.
func (s *Store) SetMark(ctx context.Context, mark Mark) error {
	return s.update(ctx, func(w *writer) error { return w.setMark(mark) })
}

// writer is one transaction.
type writer struct {
	tx         *sql.Tx
	statements map[string]*sql.Stmt
	// blocks and mark are written, and take effect, with the commit.
	blocks map[uint32]*block
	mark   *Mark

	deletedBlob bool
}

// block is what a transaction adds to a row of the table blocks.
type block struct {
	batch, firstSubmitNs, lastEndNs int64
	exposure                        checkpoint.Exposure
}

func (s *Store) update(ctx context.Context, change func(*writer) error) error {
	tx, err := s.writes.BeginTx(ctx, nil)
	if err != nil {
		return s.classify(err)
	}
	defer tx.Rollback() // does nothing after the commit
	w := &writer{tx: tx, statements: map[string]*sql.Stmt{}, blocks: map[uint32]*block{}}
	if err := change(w); err != nil {
		return s.classify(err)
	}
	if err := w.writeBlocks(); err != nil {
		return s.classify(err)
	}
	if err := tx.Commit(); err != nil {
		return s.classify(err)
	}
	if w.mark != nil {
		s.mark.Store(w.mark)
	}
	return nil
}

// exec runs a statement, which it prepares once per transaction, and returns the number of changed rows.
func (w *writer) exec(query string, args ...any) (int64, error) {
	statement := w.statements[query]
	if statement == nil {
		var err error
		if statement, err = w.tx.Prepare(query); err != nil {
			return 0, err
		}
		w.statements[query] = statement
	}
	result, err := statement.Exec(args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (w *writer) setMark(mark Mark) error {
	w.mark = &mark
	_, err := w.exec("UPDATE mark SET cluster_id = ?, restore = ?, complete_through = ?", mark.ClusterID, mark.Restore, mark.CompleteThrough)
	return err
}

// putJob stores a job, unless the store has it from the same or a later batch. encoded is the record's encoding.
func (w *writer) putJob(batch int64, record *logv1.ArchivedJob, encoded []byte) error {
	job := record.GetJob()
	if job.GetId() == 0 || job.Status == nil {
		return errors.New("an archived job has no id or no status")
	}
	isNew, err := w.insertJobRow(batch, job)
	if err != nil {
		return err
	}
	if !isNew {
		var storedBatch int64
		if err := w.tx.QueryRow("SELECT batch FROM jobs WHERE id = ?", job.Id).Scan(&storedBatch); err != nil || storedBatch >= batch {
			return err
		}
		if err := w.deleteJob(job.Id); err != nil {
			return err
		}
		if _, err := w.insertJobRow(batch, job); err != nil {
			return err
		}
	}
	w.extendBlock(batch, record, isNew)
	if err := w.putUsage(record); err != nil {
		return err
	}
	_, err = w.exec("INSERT INTO records VALUES (?, ?)", job.Id, withChecksum(encoded))
	return err
}

func (w *writer) insertJobRow(batch int64, job *apiv1.Job) (inserted bool, err error) {
	status := job.Status
	var elements indexes.Set
	if status.ArrayIndexes != "" {
		if elements, err = indexes.Read(status.ArrayIndexes); err != nil {
			return false, fmt.Errorf("the elements of job %d: %w", job.Id, err)
		}
	}
	rows, err := w.exec("INSERT OR IGNORE INTO jobs VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		job.Id, batch, job.Owner.GetUid(), job.Spec.GetAccount(), job.Spec.GetName(), int64(status.State),
		nanoseconds(status.SubmitTime), nanoseconds(status.StartTime), nanoseconds(status.EndTime),
		status.ArrayJobId, status.ArrayIndexes, elements.First(), elements.Last(), status.OutputsBlob)
	return rows == 1, err
}

func (w *writer) deleteJob(id uint32) error {
	if _, err := w.exec("DELETE FROM usage WHERE id = ?", id); err != nil {
		return err
	}
	if _, err := w.exec("DELETE FROM records WHERE id = ?", id); err != nil {
		return err
	}
	_, err := w.exec("DELETE FROM jobs WHERE id = ?", id)
	return err
}

// extendBlock counts the exposure only of a new job, so that no attempt counts twice.
func (w *writer) extendBlock(batch int64, record *logv1.ArchivedJob, isNew bool) {
	number, status := record.Job.Id>>blockBits, record.Job.Status
	b := w.blocks[number]
	if b == nil {
		b = &block{firstSubmitNs: math.MaxInt64}
		w.blocks[number] = b
	}
	b.batch = max(b.batch, batch)
	b.firstSubmitNs = min(b.firstSubmitNs, nanoseconds(status.SubmitTime))
	b.lastEndNs = max(b.lastEndNs, nanoseconds(status.EndTime))
	if isNew {
		b.exposure.Add(slices.Values(record.Attempts), status.EndTime.AsTime())
	}
}

func (w *writer) writeBlocks() error {
	for _, number := range slices.Sorted(maps.Keys(w.blocks)) {
		b := w.blocks[number]
		_, err := w.exec(`INSERT INTO blocks VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
			batch = max(batch, excluded.batch), first_submit_ns = min(first_submit_ns, excluded.first_submit_ns),
			last_end_ns = max(last_end_ns, excluded.last_end_ns), node_ns = node_ns + excluded.node_ns, failures = failures + excluded.failures`,
			number, b.batch, b.firstSubmitNs, b.lastEndNs, b.exposure.NodeNs, b.exposure.Failures)
		if err != nil {
			return err
		}
	}
	return nil
}

// putBlob stores contents once, and keeps them for as long as the last batch that refers to them, or until the latest expiry.
func (w *writer) putBlob(batch int64, blob *logv1.ArchivedBlob) error {
	if _, err := w.exec("INSERT OR IGNORE INTO blobs VALUES (?, ?)", blob.Sha256, blob.Data); err != nil {
		return err
	}
	if blob.ExpireNs != 0 {
		_, err := w.exec(`INSERT INTO environment_owners VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET
			batch = max(batch, excluded.batch), expire_ns = max(expire_ns, excluded.expire_ns)`, blob.Sha256, blob.Uid, batch, blob.ExpireNs)
		return err
	}
	_, err := w.exec("INSERT INTO blob_owners VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET batch = max(batch, excluded.batch)",
		blob.Sha256, blob.Uid, batch)
	return err
}

// putAudit replaces a record of an earlier batch, because a restored state uses the numbers of the lost records again.
func (w *writer) putAudit(batch int64, record *apiv1.AuditRecord) error {
	encoded, err := proto.Marshal(record)
	if err != nil {
		return err
	}
	_, err = w.exec(`INSERT INTO audit VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET
		batch = excluded.batch, time_ns = excluded.time_ns, record = excluded.record WHERE excluded.batch > batch`,
		record.Number, batch, nanoseconds(record.Time), withChecksum(encoded))
	return err
}

// nanoseconds returns 0 for a time that is not set.
func nanoseconds(t *timestamppb.Timestamp) int64 { return t.GetSeconds()*1e9 + int64(t.GetNanos()) }
