package store

import (
	"context"
	"fmt"
)

// expireRows bounds the rows of each kind that one transaction deletes, so that new batches wait only milliseconds.
const expireRows = 2000

// Expire deletes some of what no batch from a given one on has carried, and of the environments that have expired by nowNs. It reports
// whether more may be left.
func (s *Store) Expire(ctx context.Context, before, nowNs int64) (more bool, err error) {
	var deletedBlob bool
	err = s.update(ctx, func(w *writer) error {
		expireEnvironments := func(before int64) (int, error) { return w.expireEnvironments(before, nowNs) }
		for _, expire := range []func(int64) (int, error){w.expireJobs, w.expireBlobs, expireEnvironments, w.expireAudit} {
			deleted, err := expire(before)
			if err != nil {
				return err
			}
			more = more || deleted == expireRows
		}
		deletedBlob = w.deletedBlob
		_, err := w.exec("DELETE FROM blocks WHERE batch < ?", before)
		return err
	})
	if err != nil || !deletedBlob {
		return more, err
	}
	// The write-ahead log of a quiet cluster still has the pages as they were. A long read makes this do nothing, without an error.
	_, err = s.writes.ExecContext(ctx, "PRAGMA wal_checkpoint(TRUNCATE)")
	return more, s.classify(err)
}

func (w *writer) expireJobs(before int64) (int, error) {
	ids, err := collect[uint32](w.tx.Query("SELECT id FROM jobs INDEXED BY jobs_by_batch WHERE batch < ? LIMIT ?", before, expireRows))
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		if err := w.deleteJob(id); err != nil {
			return 0, err
		}
	}
	return len(ids), nil
}

func (w *writer) expireBlobs(before int64) (int, error) {
	return w.deleteOwners("blob_owners", "batch < ?", before)
}

func (w *writer) expireEnvironments(before, nowNs int64) (int, error) {
	return w.deleteOwners("environment_owners", "batch < ? OR expire_ns <= ?", before, nowNs)
}

// deleteOwners deletes some rows that meet a condition from a table of owners, and the blobs that then have no owner.
func (w *writer) deleteOwners(table, condition string, args ...any) (int, error) {
	hashes, err := collect[string](w.tx.Query(fmt.Sprintf(
		"DELETE FROM %s WHERE (sha256, uid) IN (SELECT sha256, uid FROM %[1]s WHERE %s LIMIT %d) RETURNING sha256", table, condition, expireRows), args...))
	if err != nil {
		return 0, err
	}
	for _, sha := range hashes {
		deleted, err := w.exec(`DELETE FROM blobs WHERE sha256 = ?1 AND NOT EXISTS (SELECT 1 FROM blob_owners WHERE sha256 = ?1)
			AND NOT EXISTS (SELECT 1 FROM environment_owners WHERE sha256 = ?1)`, sha)
		if err != nil {
			return 0, err
		}
		w.deletedBlob = w.deletedBlob || deleted > 0
	}
	return len(hashes), nil
}

func (w *writer) expireAudit(before int64) (int, error) {
	deleted, err := w.exec("DELETE FROM audit WHERE number IN (SELECT number FROM audit WHERE batch < ? LIMIT ?)", before, expireRows)
	return int(deleted), err
}
