package fsm

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/ledger"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
)

// saver is a running job that has a node of its own.
type saver struct {
	r         *rig
	job, node uint32
	fence     *apiv1.Fence
}

func (r *rig) startSaver(who *apiv1.Principal, node uint32, directories ...string) saver {
	r.join(fmt.Sprint("n", node), 8, 4)
	spec := runSpec()
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: directories}
	job := r.submit(who, spec)
	return saver{r: r, job: job, node: node, fence: r.start(job, r.placement(1, 0, node))}
}

// savedNow is a checkpoint that has just been written.
func (r *rig) savedNow(directory string, step uint64) *apiv1.Checkpoint {
	path := fmt.Sprintf("%s/step-%d", directory, step)
	return &apiv1.Checkpoint{
		Path: path, Step: step, ManifestHash: hashOf([]byte(path)), ModifyTime: r.m.s.Now(),
		Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN,
	}
}

func (s saver) scans(found ...*apiv1.Checkpoint) {
	for _, c := range found {
		s.r.report(s.node, s.job, s.fence, &logv1.CheckpointSeen{Checkpoint: c})
	}
}

// expect checks what the job would resume from, and what it would remove if it kept one step.
func (s saver) expect(resume string, removed ...string) {
	s.r.t.Helper()
	v := s.r.check()
	if got := recovery.Newest(v.Ledger(s.job)).GetPath(); got != resume {
		s.r.t.Errorf("job %d resumes from %q, want %q", s.job, got, resume)
	}
	var got []string
	for _, c := range checkpoint.Removed(checkpoint.Plan(ledger.AttributedLedger(v, v.Job(s.job)), checkpoint.Policy{Keep: 1, Job: v.Job(s.job)})) {
		got = append(got, c.Path)
	}
	if fmt.Sprint(got) != fmt.Sprint(removed) {
		s.r.t.Errorf("job %d removes %v, want %v", s.job, got, removed)
	}
}

func TestJobsThatShareADirectoryLeaveEachOthersCheckpointsAlone(t *testing.T) {
	r := newRig(t)
	r.boot()
	first, second := r.startSaver(alice, 1, "/d"), r.startSaver(alice, 2, "/d")
	found := []*apiv1.Checkpoint{r.savedNow("/d/a", 1), r.savedNow("/d/a", 2), r.savedNow("/d/b", 8), r.savedNow("/d/b", 9)}
	first.scans(found...) // before the second job has entered anything
	first.expect("")

	// Committing one checkpoint claims its series, also if a scan was faster.
	claim := r.savedNow("/d/a", 2)
	claim.JobId, claim.Fence = first.job, first.fence
	r.must(alice, &logv1.CommitCheckpoint{Checkpoint: claim})
	first.expect("/d/a/step-2")
	second.scans(found...)
	second.expect("")
	if c := r.m.s.Ledger(first.job)[1]; !c.Shared || c.OtherJobId != second.job {
		t.Errorf("the first job does not know that the second has entered %s", text(c))
	}
}

func TestTheJobThatDeclaresTheDeeperDirectoryOwnsIt(t *testing.T) {
	r := newRig(t)
	r.boot()
	outer, inner := r.startSaver(alice, 1, "/d"), r.startSaver(alice, 2, "/d/b")
	theirs := []*apiv1.Checkpoint{r.savedNow("/d/b", 8), r.savedNow("/d/b", 9)}
	inner.scans(theirs...)
	outer.scans(append(theirs, r.savedNow("/d/a", 1), r.savedNow("/d/a", 2))...)
	outer.expect("/d/a/step-2", "/d/a/step-1")
	inner.expect("/d/b/step-9")
}

func TestAJobResumesFromTheOnlySeriesInItsDirectoryWhoeverElseDeclaresIt(t *testing.T) {
	r := newRig(t)
	r.boot()
	trainer, _ := r.startSaver(alice, 1, "/d"), r.startSaver(alice, 2, "/d")
	trainer.scans(r.savedNow("/d", 1), r.savedNow("/d", 2))
	trainer.expect("/d/step-2")
}

func TestAnotherUsersJobChangesNothingByDeclaringTheDirectory(t *testing.T) {
	r := newRig(t)
	r.boot()
	trainer, _ := r.startSaver(alice, 1, "/d"), r.startSaver(bob, 2, "/d/a")
	trainer.scans(r.savedNow("/d/a", 1), r.savedNow("/d/a", 2))
	trainer.expect("/d/a/step-2", "/d/a/step-1")
}

func TestAFloodOfForeignCheckpointsDoesNotPushOutTheResumePoint(t *testing.T) {
	r := newRig(t)
	r.boot()
	outer, _ := r.startSaver(alice, 1, "/d"), r.startSaver(alice, 2, "/d/b")
	outer.scans(r.savedNow("/d/a", 1))
	for step := range uint64(recovery.MaxEntries + 2) {
		outer.scans(r.savedNow("/d/b", 10+step))
	}
	outer.expect("/d/a/step-1")
}

func TestBelowTheLevelOfOriginsNothingIsStoredAndNothingForeignRemoved(t *testing.T) {
	r := newRig(t)
	r.bootAt(level.CheckpointOrigins - 1)
	first, _ := r.startSaver(alice, 1, "/d"), r.startSaver(alice, 2, "/d")
	first.scans(r.savedNow("/d/b", 8), r.savedNow("/d/b", 9))
	first.expect("/d/b/step-9")
	for _, c := range r.m.s.Ledger(first.job) {
		if c.Origin != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED || c.OtherJobId != 0 || c.Excluded {
			t.Errorf("stored: %s", text(c))
		}
	}
}

func TestAStepThatLosesAPartIsNotResumedFrom(t *testing.T) {
	r := newRig(t)
	r.boot()
	s := r.startSaver(alice, 1, "/d")
	s.scans(r.savedNow("/d/model", 1), r.savedNow("/d/optim", 1), r.savedNow("/d/model", 2))
	s.expect("/d/optim/step-1")
	s.scans(r.savedNow("/d/optim", 2))
	s.expect("/d/optim/step-2", "/d/model/step-1", "/d/optim/step-1")
	s.scans(&apiv1.Checkpoint{Path: "/d/model/step-2", Pruned: true})
	s.expect("/d/optim/step-1")
}

func TestAScanDoesNotTakeBackACommit(t *testing.T) {
	const (
		complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		partial  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
		unknown  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN
	)
	for _, c := range []struct {
		verdict                 apiv1.CheckpointVerdict
		isSameManifest, isNewer bool
		wantStep                uint64
	}{
		{verdict: unknown, isSameManifest: true, wantStep: 7},
		{verdict: unknown, wantStep: 7},
		{verdict: unknown, isNewer: true, wantStep: 7},
		{verdict: partial, wantStep: 7},
		{verdict: complete, isSameManifest: true, wantStep: 7},
		{verdict: complete, wantStep: 7},
		{verdict: complete, isNewer: true, wantStep: 3},
	} {
		r := newRig(t)
		r.boot()
		job := r.startSaver(alice, 1, "/d")
		commit, scanned := r.savedNow("/d", 7), r.savedNow("/d", 7)
		commit.JobId, commit.Fence, commit.Format = job.job, job.fence, apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
		r.must(alice, &logv1.CommitCheckpoint{Checkpoint: commit})
		scanned.Verdict, scanned.Step = c.verdict, 3
		if !c.isSameManifest {
			scanned.ManifestHash = hashOf([]byte("other files"))
		}
		if c.isNewer {
			scanned.ModifyTime = &timestamppb.Timestamp{Seconds: commit.ModifyTime.Seconds + 1}
		}

		job.scans(scanned)

		if got := recovery.Newest(r.check().Ledger(job.job)); got.GetStep() != c.wantStep {
			t.Errorf("%+v: the job resumes from {%v}", c, got)
		}
	}
}
