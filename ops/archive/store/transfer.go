package store

import (
	"context"
	"database/sql"
	"errors"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/archive/export"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// importBytes is how much of an export one transaction takes. It bounds memory and the write-ahead log.
const importBytes = 8 << 20

// Export writes everything that batches after a given one have carried, as of one moment. Writes go on meanwhile.
func (s *Store) Export(ctx context.Context, after int64, w io.Writer) error {
	tx, err := s.reads.BeginTx(ctx, nil)
	if err != nil {
		return s.classify(err)
	}
	defer tx.Rollback() // nothing is written
	mark, err := readMark(tx.QueryRow(selectMark))
	if err != nil {
		return s.classify(err)
	}
	out := export.NewWriter(w)
	for _, table := range exportedTables {
		rows, err := tx.Query(table.query, after)
		if err != nil {
			return s.classify(err)
		}
		err = eachRow(rows, func() (bool, error) {
			item, err := table.read(rows)
			if err != nil {
				return false, err
			}
			return true, out.Write(item)
		})
		if err != nil {
			return s.classify(err)
		}
	}
	return out.Finish(mark.CompleteThrough)
}

var exportedTables = []struct {
	query string
	read  func(*sql.Rows) (*logv1.ArchiveItem, error)
}{
	{`SELECT batch, sha256, uid, 0, (SELECT data FROM blobs WHERE blobs.sha256 = blob_owners.sha256)
		FROM blob_owners INDEXED BY blob_owners_by_batch WHERE batch > ?`, readBlobItem},
	{`SELECT batch, sha256, uid, expire_ns, (SELECT data FROM blobs WHERE blobs.sha256 = environment_owners.sha256)
		FROM environment_owners INDEXED BY environment_owners_by_batch WHERE batch > ?`, readBlobItem},
	{`SELECT batch, (SELECT record FROM records WHERE records.id = jobs.id) FROM jobs INDEXED BY jobs_by_batch WHERE batch > ?`, readJobItem},
	{`SELECT batch, record FROM audit INDEXED BY audit_by_batch WHERE batch > ?`, readAuditItem},
}

func readBlobItem(rows *sql.Rows) (*logv1.ArchiveItem, error) {
	blob := &logv1.ArchivedBlob{}
	item := &logv1.ArchiveItem{Item: &logv1.ArchiveItem_Blob{Blob: blob}}
	if err := rows.Scan(&item.Batch, &blob.Sha256, &blob.Uid, &blob.ExpireNs, &blob.Data); err != nil {
		return nil, err
	}
	return item, verifyBlob(blob.Sha256, blob.Data)
}

func readJobItem(rows *sql.Rows) (*logv1.ArchiveItem, error) {
	var batch int64
	var stored sql.RawBytes
	if err := rows.Scan(&batch, &stored); err != nil {
		return nil, err
	}
	encoded, err := verifyChecksum(stored)
	return &logv1.ArchiveItem{Batch: batch, Item: &logv1.ArchiveItem_Job{Job: encoded}}, err
}

func readAuditItem(rows *sql.Rows) (*logv1.ArchiveItem, error) {
	record := &apiv1.AuditRecord{}
	item := &logv1.ArchiveItem{Item: &logv1.ArchiveItem_Audit{Audit: record}}
	var stored sql.RawBytes
	if err := rows.Scan(&item.Batch, &stored); err != nil {
		return nil, err
	}
	return item, decodeRecord(stored, record)
}

// Import merges an export into the store. The export must begin no later than the store's mark, which rises only if all of it was
// read. beforeWrite is called before each transaction, and its error ends the import.
func (s *Store) Import(ctx context.Context, r io.Reader, beforeWrite func() error) error {
	var items []*logv1.ArchiveItem
	bytes := 0
	flush := func(mark Mark) error {
		if err := beforeWrite(); err != nil {
			return err
		}
		err := s.update(ctx, func(w *writer) error {
			for _, item := range items {
				if err := w.putItem(item); err != nil {
					return err
				}
			}
			return w.setMark(mark)
		})
		items, bytes = nil, 0
		return err
	}
	mark := s.Mark()
	completeThrough, err := export.Read(r, func(item *logv1.ArchiveItem) error {
		items = append(items, item)
		bytes += proto.Size(item)
		if bytes < importBytes {
			return nil
		}
		return flush(mark)
	})
	if err != nil {
		return err
	}
	mark.CompleteThrough = max(mark.CompleteThrough, completeThrough)
	return flush(mark)
}

func (w *writer) putItem(item *logv1.ArchiveItem) error {
	switch content := item.Item.(type) {
	case *logv1.ArchiveItem_Job:
		record := &logv1.ArchivedJob{}
		if err := proto.Unmarshal(content.Job, record); err != nil {
			return err
		}
		return w.putJob(item.Batch, record, content.Job)
	case *logv1.ArchiveItem_Blob:
		return w.putBlob(item.Batch, content.Blob)
	case *logv1.ArchiveItem_Audit:
		return w.putAudit(item.Batch, content.Audit)
	default:
		return errors.New("the exported history has an item that this program does not know: upgrade the controller")
	}
}
