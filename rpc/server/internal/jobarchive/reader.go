package jobarchive

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// Archive is the part of server.Archive that opens the history store.
type Archive interface {
	Store(context.Context, *fsm.View) (*store.Store, error)
}

// Reader finds jobs that have left the state. It is safe for concurrent use.
type Reader struct {
	core    *core.Controller
	archive Archive
}

// NewReader returns a reader. Without an archive it finds nothing.
func NewReader(controller *core.Controller, archive Archive) *Reader {
	return &Reader{core: controller, archive: archive}
}

// Store returns the store once it holds everything that has left a view; nil if nothing has.
func (r *Reader) Store(ctx context.Context, view *fsm.View) (*store.Store, error) {
	if r.archive == nil {
		return nil, nil
	}
	st, err := r.archive.Store(ctx, view)
	return st, r.Translate(err)
}

// Translate turns an error of the store into a refusal that makes clients of every release try another controller.
func (r *Reader) Translate(err error) error {
	if err == nil {
		return nil
	}
	subject := "controller " + r.core.Self.GetName()
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBehind, subject, fmt.Sprintf("%s cannot read archived jobs: %v", subject, err))
}

// Scan calls visit for the selected jobs that have left a view, by id, until visit returns false.
func (r *Reader) Scan(ctx context.Context, view *fsm.View, query store.Query, visit func(*logv1.ArchivedJob) bool) error {
	st, err := r.Store(ctx, view)
	if err != nil || st == nil {
		return err
	}
	return r.Translate(st.ScanJobs(ctx, query, func(record *logv1.ArchivedJob) bool {
		if record.Job.Id >= view.NextJobID() {
			return false
		}
		return view.Job(record.Job.Id) != nil || visit(record)
	}))
}

// ViewWithJob returns a view that has a job with its attempts, steps and ledger, if the job is in the given view or in the archive.
// The view of an archived job has no other job. Use FindBlob for its blobs.
func (r *Reader) ViewWithJob(ctx context.Context, view *fsm.View, id uint32) (*fsm.View, error) {
	if view.Job(id) != nil || !archive.MayBeArchived(view, id) {
		return view, nil
	}
	return r.viewWithFirst(ctx, view, store.Query{JobIDs: []uint32{id}}, func(*logv1.ArchivedJob) bool { return true })
}

// ViewWithElement is ViewWithJob for the record that View.Element returns.
func (r *Reader) ViewWithElement(ctx context.Context, view *fsm.View, array, index uint32) (*fsm.View, error) {
	if view.Element(array, index) != nil || !archive.MayBeArchived(view, array) {
		return view, nil
	}
	return r.viewWithFirst(ctx, view, store.Query{Elements: []store.Elements{{Array: array, First: index, Last: index}}},
		func(record *logv1.ArchivedJob) bool { return state.Elements(record.Job).Contains(index) })
}

// ViewWithJobOrElement calls ViewWithElement if index is set, and ViewWithJob otherwise.
func (r *Reader) ViewWithJobOrElement(ctx context.Context, view *fsm.View, id uint32, index *uint32) (*fsm.View, error) {
	if index != nil {
		return r.ViewWithElement(ctx, view, id, *index)
	}
	return r.ViewWithJob(ctx, view, id)
}

func (r *Reader) viewWithFirst(ctx context.Context, view *fsm.View, query store.Query, wanted func(*logv1.ArchivedJob) bool) (*fsm.View, error) {
	found := view
	err := r.Scan(ctx, view, query, func(record *logv1.ArchivedJob) bool {
		if wanted(record) {
			found = view.WithOnlyJobs(record)
		}
		return found == view
	})
	return found, err
}

// VisibleJob returns nil also if the archive cannot be read.
func (r *Reader) VisibleJob(ctx context.Context, id uint32) *apiv1.Job {
	view := r.core.Replica.View()
	with, err := r.ViewWithJob(ctx, view, id)
	if err != nil || with == view {
		return nil
	}
	return jobview.VisibleJob(ctx, with, id)
}

// FindBlob returns a blob from the view or the archive, or nil. The caller checks who may read it.
func (r *Reader) FindBlob(ctx context.Context, view *fsm.View, sha string) (*logv1.BlobRecord, error) {
	if blob := view.Blob(sha); blob != nil || sha == "" {
		return blob, nil
	}
	st, err := r.Store(ctx, view)
	if err != nil || st == nil {
		return nil, err
	}
	blob, err := st.Blob(ctx, sha)
	return blob, r.Translate(err)
}
