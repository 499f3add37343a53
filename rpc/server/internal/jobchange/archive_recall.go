package jobchange

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

const (
	// maxRecalledInline is the largest blob that travels in a RecallJobs; larger ones are uploaded first.
	maxRecalledInline = 16 << 10
	// recallPageJobs bounds the archived jobs that a recall holds in memory.
	recallPageJobs = 1000
	// maxExplainedRefusals bounds the lookups that only improve the wording of refusals.
	maxExplainedRefusals = 100
)

// recallForRequeue puts the archived jobs that a requeue names back into the state.
func (s *Service) recallForRequeue(ctx context.Context, request *apiv1.UpdateJobRequest) error {
	if !request.GetRequeue() && request.GetAnnotation() == nil {
		return nil
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return err
	}
	query, err := s.requeuedRecords(ctx, view, request)
	if err != nil {
		return err
	}
	return s.recall(ctx, view, query)
}

// requeuedRecords selects what a requeue needs in the state: the named jobs, and all of any array that it touches.
func (s *Service) requeuedRecords(ctx context.Context, view *fsm.View, request *apiv1.UpdateJobRequest) (store.Query, error) {
	var query store.Query
	arrays := map[uint32]bool{}
	for _, id := range archive.UpdatedIDs(request) {
		if !archive.MayBeArchived(view, id) {
			continue
		}
		with, err := s.archived.ViewWithJob(ctx, view, id)
		if err != nil {
			return query, err
		}
		query.JobIDs = append(query.JobIDs, id)
		array := id
		if job := with.Job(id); job != nil {
			array = job.Status.ArrayJobId
		}
		if array != 0 && !arrays[array] {
			arrays[array] = true
			query.Elements = append(query.Elements, store.WholeArray(array))
		}
	}
	return query, nil
}

// RecallJob puts one job back into the state, if it is archived.
func (s *Service) RecallJob(ctx context.Context, id uint32) error {
	if s.core.Replica.View().Job(id) != nil {
		return nil
	}
	view, err := s.core.View(ctx, nil)
	if err != nil || !archive.MayBeArchived(view, id) {
		return err
	}
	return s.recall(ctx, view, store.Query{JobIDs: []uint32{id}})
}

// recallable returns the first of the named archived jobs that the caller may change. Nobody else can make a job take up memory again.
func (s *Service) recallable(ctx context.Context, view *fsm.View, query store.Query) (records []*logv1.ArchivedJob, err error) {
	if len(query.JobIDs) == 0 {
		return nil, nil
	}
	err = s.archived.Scan(ctx, view, query, func(record *logv1.ArchivedJob) bool {
		if access.MayChangeJob(view, rpc.PrincipalOf(ctx), record.Job) {
			records = append(records, record)
		}
		return len(records) < recallPageJobs
	})
	return records, err
}

func (s *Service) recall(ctx context.Context, view *fsm.View, query store.Query) error {
	r := s.newRecaller(view)
	for {
		records, err := s.recallable(ctx, view, query)
		if err != nil {
			return err
		}
		for _, record := range records {
			if err := r.addJob(ctx, record); err != nil {
				return err
			}
		}
		if len(records) < recallPageJobs {
			return r.flush(ctx)
		}
		query.FromID = records[len(records)-1].Job.Id + 1
	}
}

// recaller packs jobs and blobs into as few commands as fit into log entries. A job follows its blobs.
type recaller struct {
	service *Service
	view    *fsm.View
	op      *logv1.RecallJobs
	bytes   int
	// blobSizes has the blobs that were added.
	blobSizes map[string]uint64
}

func (s *Service) newRecaller(view *fsm.View) *recaller {
	return &recaller{service: s, view: view, op: &logv1.RecallJobs{}, blobSizes: map[string]uint64{}}
}

func (r *recaller) addJob(ctx context.Context, record *logv1.ArchivedJob) error {
	size, subject := proto.Size(record), fmt.Sprintf("job %d", record.Job.Id)
	if size > archive.MaxRecallBytes {
		return rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonTooLarge, subject, fmt.Sprintf(
			"%s is archived, and with its %d steps it is too large to be changed; submit it again instead", subject, len(record.Steps)))
	}
	if archive.CheckEnvironmentKept(r.view, record.Job) != nil { // Only a requeue would need it, and Apply refuses that.
		record = archive.WithoutEnvironments(record)
	}
	for _, sha := range archive.BlobsOf(record) {
		found, err := r.addBlob(ctx, sha, record.Job.Owner.Uid)
		if err != nil {
			return err
		}
		if !found {
			return rpc.Refuse(connect.CodeFailedPrecondition, "BLOB_UNKNOWN", subject,
				subject+" is archived without its script, environment or outputs; submit it again instead")
		}
	}
	if err := r.reserve(ctx, size); err != nil {
		return err
	}
	r.op.Jobs = append(r.op.Jobs, record)
	return nil
}

func (r *recaller) addBlob(ctx context.Context, sha string, uid uint32) (found bool, err error) {
	if _, isAdded := r.blobSizes[sha]; isAdded {
		return true, nil
	}
	stored, err := r.service.archived.FindBlob(ctx, r.view, sha)
	if err != nil || stored == nil {
		return false, err
	}
	r.blobSizes[sha] = stored.Size
	blob := &logv1.ArchivedBlob{Sha256: sha, Uid: uid}
	if len(stored.Data) <= maxRecalledInline {
		blob.Data = stored.Data
	} else if r.view.Blob(sha) == nil {
		// An upload in the caller's name would let an operator or coordinator refer to the blob, and so read it.
		owner := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: uid}
		err = r.service.putBlobs(ctx, owner, []*logv1.BlobContent{{Sha256: sha, Data: stored.Data}})
	}
	if err == nil {
		err = r.reserve(ctx, proto.Size(blob))
	}
	r.op.Blobs = append(r.op.Blobs, blob)
	return true, err
}

// reserve begins a new command if so many more bytes do not fit.
func (r *recaller) reserve(ctx context.Context, bytes int) error {
	if r.bytes+bytes > archive.MaxRecallBytes {
		if err := r.flush(ctx); err != nil {
			return err
		}
	}
	r.bytes += bytes
	return nil
}

// flush returns when this controller's view has what was added.
func (r *recaller) flush(ctx context.Context) error {
	if r.bytes == 0 {
		return nil
	}
	s, op := r.service, r.op
	r.op, r.bytes = &logv1.RecallJobs{}, 0
	result, err := s.core.Propose(ctx, &logv1.Command{Principal: s.core.Principal(), Op: &logv1.Command_RecallJobs{RecallJobs: op}}, true)
	switch {
	case err != nil:
		return err
	case result.Refusal.GetReason() == archive.ReasonArchiveMoved:
		return s.archiveMoved()
	case result.Refusal != nil:
		return rpc.FromDetail(result.Refusal)
	}
	_, err = s.core.ViewAt(ctx, result.Revision)
	return err
}

// explainArchived rewords the refusals that call an archived job unknown. It leaves them as they are if the archive cannot be read.
func (s *Service) explainArchived(ctx context.Context, refusals []*apiv1.ErrorDetail) {
	view, caller := s.core.Replica.View(), rpc.PrincipalOf(ctx)
	for _, refusal := range refusals[:min(len(refusals), maxExplainedRefusals)] {
		var id uint32
		name, _, _ := strings.Cut(refusal.Subject, "_") // an element is named after its array
		if _, err := fmt.Sscanf(name, "job %d", &id); err != nil || refusal.Reason != "JOB_UNKNOWN" || view.Job(id) != nil {
			continue
		}
		with, err := s.archived.ViewWithJob(ctx, view, id)
		if err != nil {
			return
		}
		switch job := jobview.VisibleJob(ctx, with, id); {
		case job == nil:
		case access.MayChangeJob(view, caller, job):
			refusal.Reason, refusal.Sentence = "JOB_ENDED", refusal.Subject+" has ended already"
		default:
			refusal.Reason = "PERMISSION_DENIED"
			refusal.Sentence = fmt.Sprintf("job %d belongs to %s; only %[2]s and operators may change it", id, job.Owner.User)
		}
	}
}
