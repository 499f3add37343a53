package store

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Blob returns a script, an environment or outputs with the users whose jobs refer to it; nil if the store has no such blob.
func (s *Store) Blob(ctx context.Context, sha string) (*logv1.BlobRecord, error) {
	blob := &logv1.BlobRecord{Sha256: sha}
	err := s.reads.QueryRowContext(ctx, "SELECT data FROM blobs WHERE sha256 = ?", sha).Scan(&blob.Data)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	if err == nil {
		err = verifyBlob(sha, blob.Data)
	}
	if err == nil {
		blob.Uids, err = collect[uint32](s.reads.QueryContext(ctx,
			"SELECT uid FROM blob_owners WHERE sha256 = ?1 UNION SELECT uid FROM environment_owners WHERE sha256 = ?1", sha))
	}
	if err != nil {
		return nil, s.classify(err)
	}
	blob.Size = uint64(len(blob.Data))
	return blob, nil
}

// Outcomes returns how a job ended, or how each record of the array with this id ended. It decodes no record, and leaves
// JobOutcome.array empty.
func (s *Store) Outcomes(ctx context.Context, id uint32) ([]*logv1.JobOutcome, error) {
	const columns = "SELECT id, uid, account, state, start_ns, outputs_blob, array_id, array_indexes FROM jobs "
	rows, err := s.reads.QueryContext(ctx, columns+"WHERE id = ?1 AND array_id != ?1 UNION ALL "+
		columns+"INDEXED BY jobs_by_array WHERE array_id > 0 AND array_id = ?1", id)
	if err != nil {
		return nil, s.classify(err)
	}
	var outcomes []*logv1.JobOutcome
	err = eachRow(rows, func() (bool, error) {
		o := &logv1.JobOutcome{}
		var startNs int64
		err := rows.Scan(&o.JobId, &o.Uid, &o.Account, &o.State, &startNs, &o.OutputsBlob, &o.ArrayJobId, &o.ArrayIndexes)
		if startNs != 0 {
			o.StartTime = timestamppb.New(time.Unix(0, startNs))
		}
		outcomes = append(outcomes, o)
		return true, err
	})
	return outcomes, s.classify(err)
}

// Exposure returns the node time and the failures of the jobs that ended since a time, and of their neighbours by id.
func (s *Store) Exposure(ctx context.Context, since time.Time) (checkpoint.Exposure, error) {
	var e checkpoint.Exposure
	row := s.reads.QueryRowContext(ctx, "SELECT total(node_ns), total(failures) FROM blocks WHERE last_end_ns >= ?", boundNs(since, 0))
	err := row.Scan(&e.NodeNs, &e.Failures)
	return e, s.classify(err)
}

// ScanAudit calls visit for the audit records with numbers below before, from since and before until, newest first, until visit
// returns false. A zero time leaves the period open.
func (s *Store) ScanAudit(ctx context.Context, before uint64, since, until time.Time, visit func(*apiv1.AuditRecord) bool) error {
	// State time never goes back, so the period is a range of numbers.
	rows, err := s.reads.QueryContext(ctx, `SELECT record FROM audit NOT INDEXED WHERE time_ns >= ?2 AND time_ns < ?3
		AND number >= (SELECT number FROM audit WHERE time_ns >= ?2 ORDER BY time_ns, number LIMIT 1)
		AND number < min(?1, 1 + (SELECT number FROM audit WHERE time_ns < ?3 ORDER BY time_ns DESC, number DESC LIMIT 1))
		ORDER BY number DESC`, int64(min(before, math.MaxInt64)), boundNs(since, 0), boundNs(until, math.MaxInt64))
	if err != nil {
		return s.classify(err)
	}
	_, err = eachRecord(rows, func(encoded []byte) (bool, error) {
		record := &apiv1.AuditRecord{}
		err := proto.Unmarshal(encoded, record)
		return err == nil && visit(record), err
	})
	return s.classify(err)
}
