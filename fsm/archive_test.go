package fsm

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func archiveRig(t *testing.T) *rig {
	r := newRig(t)
	r.boot()
	r.join("n1", 4, 0)
	return r
}

// finishedJob runs a job that may be requeued until it exits with a code.
func (r *rig) finishedJob(code uint32) uint32 {
	spec := batchSpec()
	spec.Requeue = true
	id := r.submit(alice, spec)
	fence := r.start(id, r.placement(1, 0, 1))
	r.report(1, id, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
	r.report(1, id, fence, &logv1.AttemptReaped{})
	return id
}

func (r *rig) releaseOpenBatch() []uint32 {
	r.t.Helper()
	released := r.must(member, &logv1.ReleaseBatch{Batch: r.m.s.Archive().Open.Batch}).JobIds
	r.check()
	return released
}

func (r *rig) archiveJobs(ids ...uint32) []uint32 {
	r.t.Helper()
	r.must(member, &logv1.OpenBatch{JobIds: ids})
	return r.releaseOpenBatch()
}

func requeueOf(id uint32) *logv1.UpdateJobs {
	return &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{id}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}}
}

func submissionAfterOK(id uint32, lookup *logv1.ArchiveLookup) *logv1.Command {
	spec := batchSpec()
	spec.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: id}}
	cmd := command(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(script)}})
	cmd.Principal, cmd.ArchiveLookup = alice, lookup
	return cmd
}

func TestJobThatChangedAfterItWasCopiedStaysInTheState(t *testing.T) {
	r := archiveRig(t)
	unchanged, changed, pending := r.finishedJob(0), r.finishedJob(1), r.submit(alice, batchSpec())
	r.must(member, &logv1.OpenBatch{JobIds: []uint32{unchanged, changed, pending}})
	r.must(alice, requeueOf(changed))
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{changed, pending}})
	if released := r.releaseOpenBatch(); !slices.Equal(released, []uint32{unchanged}) {
		t.Errorf("jobs %v left the state, want only %d", released, unchanged)
	}
	if left := r.check().AuditRecordCount(); left == 0 || r.check().AuditRecordBefore(r.m.s.LastAuditNumber()+1) == nil {
		t.Errorf("%d audit records are left; those of the requeue and the cancellation were in no batch", left)
	}
}

func TestOnlyTheOpenBatchIsReleased(t *testing.T) {
	r := archiveRig(t)
	first, second := r.finishedJob(0), r.finishedJob(0)
	r.must(member, &logv1.OpenBatch{JobIds: []uint32{first}})
	replaced := r.m.s.Archive().Open.Batch
	r.must(member, &logv1.OpenBatch{JobIds: []uint32{first, second}})
	if refusal := r.do(member, &logv1.ReleaseBatch{Batch: replaced}).Refusal; refusal.GetReason() != "BATCH_STALE" || r.m.s.JobCount() != 2 {
		t.Errorf("releasing a replaced batch gives %v and leaves %d jobs", refusal, r.m.s.JobCount())
	}
	if refusal := r.do(root, &logv1.ReleaseBatch{Batch: r.m.s.Archive().Open.Batch}).Refusal; refusal.GetReason() != "PERMISSION_DENIED" {
		t.Errorf("a user's release gives %v", refusal)
	}
}

func TestArrayLeavesOnlyWhenAllElementsHaveEnded(t *testing.T) {
	r := archiveRig(t)
	spec := batchSpec()
	spec.Array = "0-3"
	array := r.submit(alice, spec)
	r.must(alice, &logv1.CancelJobs{Elements: []*apiv1.ArrayElements{{JobId: array, Indexes: "0"}}})
	element := r.m.s.Element(array, 0).Id
	if released := r.archiveJobs(element); len(released) > 0 {
		t.Errorf("records %v left while elements wait", released)
	}
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{array}})
	if released := r.archiveJobs(array, element); len(released) != 2 {
		t.Errorf("records %v left, want both", released)
	}
}

func TestRecalledJobIsAsItWasAndCanBeRequeued(t *testing.T) {
	r := archiveRig(t)
	id := r.finishedJob(1)
	record := r.m.s.ArchivedJob(id)
	r.ms += 1000 * (blobs.BlobGraceS + 1)
	r.archiveJobs(id)
	if r.m.s.Blob(record.Job.Spec.ScriptBlob) != nil {
		t.Error("the script stayed in the state")
	}
	recall := &logv1.RecallJobs{Jobs: []*logv1.ArchivedJob{record}}
	if refusal := r.do(member, recall).Refusal; refusal == nil || r.m.s.Job(id) != nil {
		t.Error("a job came back without its script")
	}
	recall.Blobs = []*logv1.ArchivedBlob{{Sha256: record.Job.Spec.ScriptBlob, Data: []byte(script), Uid: alice.Uid}}
	r.must(member, recall)
	back := proto.CloneOf(r.check().ArchivedJob(id))
	back.Job.Revision = record.Job.Revision
	if !proto.Equal(back, record) {
		t.Errorf("the job came back as %v, want %v", back, record)
	}
	if released := r.archiveJobs(id); len(released) > 0 {
		t.Error("the next batch took the recalled job")
	}
	r.must(alice, requeueOf(id))
	r.start(id, r.placement(1, 0, 1))
	if err := New().Restore(bytes.NewReader(snapshotOf(t, r.check()))); err != nil {
		t.Error(err)
	}
}

func TestDependencyOnAnArchivedJobIsJudgedByTheCarriedOutcome(t *testing.T) {
	r := archiveRig(t)
	for code, want := range []apiv1.WaitReason{apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, reasonNever} {
		id := r.finishedJob(uint32(code))
		outcome := &logv1.JobOutcome{JobId: id, Uid: alice.Uid, State: r.m.s.Job(id).Status.State}
		r.archiveJobs(id)
		result := r.entry(submissionAfterOK(id, &logv1.ArchiveLookup{Moves: r.m.s.Archive().Moves, Outcomes: []*logv1.JobOutcome{outcome}}))[0].Submitted[0]
		if job := r.check().Job(result.JobId); job == nil || job.Status.Reason != want || len(result.Warnings) > 0 {
			t.Errorf("afterok of a job that exited with %d gives %v and the job %v", code, result, job)
		}
		if r.m.s.Job(id) != nil {
			t.Error("the stand-in stayed in the state")
		}
	}
}

func TestOutdatedLookupIsRefusedAndTheRequestCanBeRepeated(t *testing.T) {
	r := archiveRig(t)
	id := r.finishedJob(0)
	early := submissionAfterOK(id, &logv1.ArchiveLookup{})
	early.RequestId = mint(r.ms, "lookup")
	r.archiveJobs(id)
	if refusal := r.entry(early)[0].Refusal; refusal.GetReason() != archive.ReasonArchiveMoved {
		t.Fatalf("a lookup from before the release gives %v", refusal)
	}
	early.ArchiveLookup = &logv1.ArchiveLookup{Moves: 1, Outcomes: []*logv1.JobOutcome{{JobId: id, Uid: alice.Uid, State: jobCompleted}}}
	if result := r.entry(early)[0]; len(result.Submitted) != 1 || result.Submitted[0].JobId == 0 {
		t.Errorf("the repeated request gives %v", result)
	}
}

func TestAfterOKOfAForgottenJobIsRefusedFromTheArchiveLevel(t *testing.T) {
	for at, wantRefusal := range map[uint32]bool{level.Archive - 1: false, level.Archive: true} {
		r := newRig(t)
		r.bootAt(at)
		r.join("n1", 4, 0)
		id := r.finishedJob(1)
		r.must(member, &logv1.Prune{JobIds: []uint32{id}})
		if result := r.entry(submissionAfterOK(id, nil))[0].Submitted[0]; (result.Refusal != nil) != wantRefusal {
			t.Errorf("level %d: %v", at, result)
		}
	}
}
