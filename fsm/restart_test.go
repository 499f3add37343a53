package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// restartAs asks for a restart, and returns the reason of a refusal.
func (r *rig) restartAs(who *apiv1.Principal, job uint32, request *apiv1.RestartRequest) string {
	got := r.do(who, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Restart{Restart: request}}})
	r.check()
	for _, refusal := range got.Refusals {
		return refusal.Reason
	}
	return got.Refusal.GetReason()
}

func (r *rig) mustRestart(job uint32, request *apiv1.RestartRequest) {
	r.t.Helper()
	if refusal := r.restartAs(alice, job, request); refusal != "" {
		r.t.Fatalf("the restart was refused: %s", refusal)
	}
}

// startAgain starts a job's next attempt on nodes 1 and 2, and returns it.
func (r *rig) startAgain(job uint32) *apiv1.Attempt {
	r.t.Helper()
	return r.m.s.Attempt(job, r.start(job, r.placement(0xff, 0xf, 1, 2)).Attempt)
}

// rollBack rolls a running job back, and returns its next attempt.
func (r *rig) rollBack(job uint32, step uint64) *apiv1.Attempt {
	r.t.Helper()
	r.mustRestart(job, &apiv1.RestartRequest{FromStep: &step})
	r.endScript(job, 143)
	return r.startAgain(job)
}

func (r *rig) uploadScript(content string) string {
	r.must(alice, piece([]byte(content), hashOf([]byte(content)), 0, len(content)))
	return hashOf([]byte(content))
}

func startRestartable(t *testing.T) (*rig, uint32, *apiv1.Fence) {
	r := reservedRig(t, 4)
	job, fence := r.startLargeRun(nil, 1, 2)
	return r, job, fence
}

func TestARestartKeepsTheNodesAndTheRemainingTimeAndRunsTheNewScript(t *testing.T) {
	for _, code := range []uint32{0, 1} {
		r, job, _ := startRestartable(t)
		other, old, changed := r.submit(bob, runSpec()), r.m.s.Job(job).Spec.ScriptBlob, r.uploadScript("#!/bin/sh\nnew\n")
		r.ms += 600_000
		r.mustRestart(job, &apiv1.RestartRequest{ScriptBlob: changed, Arguments: &apiv1.ScriptArguments{Args: []string{"--lr"}}, GraceS: new(uint32(30))})
		if n := records.NoticeOf(r.m.s.Attempt(job, 1)); n.GetCause() != causeRestart || n.LeadS != 30 || r.m.s.Job(job).Spec.ScriptBlob != old {
			t.Fatalf("the running attempt has the notice %s and the specification %s", text(n), text(r.m.s.Job(job).Spec))
		}
		r.commitStep(job, 100)
		r.endScript(job, code)
		if refusal := r.placeOn(other, r.placement(0xff, 0xf, 2)); refusal == "" {
			t.Error("another job got a node")
		}
		next, spec := r.startAgain(job), r.m.s.Job(job).Spec
		if next.TimeLimitS != 3000 || next.Resume.GetStep() != 100 || spec.ScriptBlob != changed || !slices.Equal(spec.Args, []string{"--lr"}) {
			t.Errorf("after exit code %d it has %d s, resumes from %s, and runs %s", code, next.TimeLimitS, text(next.Resume), text(spec))
		}
		if first := r.check().Attempt(job, 1); first.ScriptBlob != old || r.m.s.Blob(old) == nil {
			t.Errorf("the first attempt has lost its script: %s", text(first))
		}
	}
}

func TestARestartEndsAJobThatIgnoresItsNoticeAndIsNeverHeldForStalling(t *testing.T) {
	r, job, _ := startRestartable(t)
	for range 8 {
		r.mustRestart(job, &apiv1.RestartRequest{})
		a := r.m.store.LastAttempt(r.m.s.Job(job))
		r.ms += int64(a.Notice.LeadS) * 1000
		r.must(member, makingWay(job, a.Fence, 0))
		r.reapEverywhere(job)
		if a = r.m.s.Attempt(job, a.Number); a.Failure != classRequeued || a.Action != actionInPlace || len(a.Kept) != 2 || r.status(job).Held != 0 {
			t.Fatalf("%s\n%s", text(a), text(r.status(job)))
		}
		r.startAgain(job)
	}
}

func TestARestartIsCarriedOutIfANodeDiesDuringItsNotice(t *testing.T) {
	r, job, fence := startRestartable(t)
	r.commitStep(job, 100)
	r.commitStep(job, 200)
	changed := r.uploadScript("#!/bin/sh\nnew\n")
	r.mustRestart(job, &apiv1.RestartRequest{ScriptBlob: changed, FromStep: new(uint64(100)), GraceS: new(uint32(60))})
	r.fail(job)
	for _, node := range []uint32{1, 2} {
		r.report(node, job, fence, &logv1.AttemptReaped{})
	}
	r.start(job, r.placement(0xff, 0xf, 1, 3))
	if next := r.check().Attempt(job, 2); next.Resume.GetStep() != 100 || r.m.s.Job(job).Spec.ScriptBlob != changed {
		t.Errorf("it resumes from %s, and runs %s", text(next.Resume), text(r.m.s.Job(job).Spec))
	}
}

func TestARestartWithAKeyHappensOnce(t *testing.T) {
	r, job, _ := startRestartable(t)
	r.mustRestart(job, &apiv1.RestartRequest{IdempotencyKey: "deploy-7"})
	r.endScript(job, 0)
	r.startAgain(job)
	r.reloadSnapshot()
	r.mustRestart(job, &apiv1.RestartRequest{IdempotencyKey: "deploy-7"})
	if a := r.m.s.Attempt(job, 2); a.Restart != nil || a.Notice != nil {
		t.Errorf("it restarts again: %s", text(a))
	}
}

func TestARestartReleasesAHeldJobAndGivesItANewBudget(t *testing.T) {
	r, job, _ := startRestartable(t)
	for r.again(job, 60) {
	}
	changed := r.uploadScript("#!/bin/sh\nfixed\n")
	r.mustRestart(job, &apiv1.RestartRequest{ScriptBlob: changed})
	r.startAgain(job)
	if !r.again(job, 60) || r.m.s.Job(job).Spec.ScriptBlob != changed {
		t.Errorf("%s", text(r.m.s.Job(job)))
	}
}

func TestARestartThatCannotBeDoneIsRefusedAndChangesNothing(t *testing.T) {
	r, job, _ := startRestartable(t)
	r.commitStep(job, 100)
	interactive, ended := r.submit(alice, runSpec()), r.submit(alice, batchSpec())
	r.must(alice, &logv1.CancelJobs{JobIds: []uint32{ended}})
	arguments := &apiv1.RestartRequest{Arguments: &apiv1.ScriptArguments{}}
	expectReasons(t, []string{
		r.restartAs(bob, job, &apiv1.RestartRequest{}),
		r.restartAs(root, job, arguments),
		r.restartAs(alice, job, &apiv1.RestartRequest{FromStep: new(uint64(50))}),
		r.restartAs(alice, job, &apiv1.RestartRequest{Recovery: elastic()}),
		r.restartAs(alice, job, &apiv1.RestartRequest{Reason: "two\nlines"}),
		r.restartAs(alice, job, &apiv1.RestartRequest{ScriptBlob: hashOf([]byte("absent"))}),
		r.restartAs(alice, interactive, &apiv1.RestartRequest{}),
		r.restartAs(alice, ended, &apiv1.RestartRequest{}),
	}, "PERMISSION_DENIED", "PERMISSION_DENIED", "CHECKPOINT_UNKNOWN", "RECOVERY_INVALID", "SPEC_INVALID", "BLOB_UNKNOWN", "JOB_NOT_REQUEUEABLE", "JOB_ENDED")
	if a := r.m.s.Attempt(job, 1); a.Restart != nil || a.Notice != nil {
		t.Errorf("%s", text(a))
	}
}

func TestAnArchivedJobKeepsTheScriptOfEachAttempt(t *testing.T) {
	const fixed = "#!/bin/sh\nfixed\n"
	r, job, _ := startRestartable(t)
	r.mustRestart(job, &apiv1.RestartRequest{ScriptBlob: r.uploadScript(fixed)})
	r.endScript(job, 0)
	r.startAgain(job)
	r.endScript(job, 0)
	recall := &logv1.RecallJobs{Jobs: []*logv1.ArchivedJob{r.m.s.ArchivedJob(job)}}
	r.ms += 1000 * (blobs.BlobGraceS + 1)
	r.archiveJobs(job)
	for _, content := range []string{fixed, script} {
		if r.m.s.Blob(hashOf([]byte(content))) != nil || r.do(member, recall).Refusal == nil {
			t.Fatalf("%q has stayed in the state, or the job came back without it", content)
		}
		recall.Blobs = append(recall.Blobs, &logv1.ArchivedBlob{Sha256: hashOf([]byte(content)), Data: []byte(content), Uid: alice.Uid})
	}
	r.must(member, recall)
	r.reloadSnapshot()
	if got := r.check().Blob(r.m.s.Attempt(job, 1).ScriptBlob).GetData(); string(got) != script {
		t.Errorf("the first attempt ran %q", got)
	}
}

func TestARestartNeedsItsFeatureLevel(t *testing.T) {
	restart := &apiv1.UpdateJobRequest{JobIds: []uint32{1}, Change: &apiv1.UpdateJobRequest_Restart{Restart: &apiv1.RestartRequest{}}}
	if got := LevelOf(command(&logv1.UpdateJobs{Request: restart})); got != level.Restarts {
		t.Errorf("it needs level %d", got)
	}
}

// branches describes a job's ledger: abandoned steps are in brackets, and those that keeping two would remove have a minus.
func (r *rig) branches(job uint32) string {
	v := r.check()
	removed := checkpoint.Removed(checkpoint.Plan(ledger.AttributedLedger(v, v.Job(job)), checkpoint.Policy{Keep: 2, Job: v.Job(job)}))
	var words []string
	for _, c := range v.Ledger(job) {
		format := "%d"
		if c.Abandoned {
			format = "[%d]"
		}
		if slices.ContainsFunc(removed, func(gone *apiv1.Checkpoint) bool { return gone.Path == c.Path }) {
			format = "-" + format
		}
		words = append(words, fmt.Sprintf(format, c.Step))
	}
	slices.SortFunc(words, func(a, b string) int { return strings.Compare(strings.Trim(a, "-[]"), strings.Trim(b, "-[]")) })
	return strings.Join(words, " ")
}

func TestNoRestartReturnsToAnAbandonedBranchAndRetentionKeepsBoth(t *testing.T) {
	r, job, _ := startRestartable(t)
	for _, step := range []uint64{100, 200, 300, 400} {
		r.commitStep(job, step)
	}
	r.mustRestart(job, &apiv1.RestartRequest{FromStep: new(uint64(200))})
	r.commitStep(job, 500) // It was under way.
	r.endScript(job, 143)
	wantResume := func(step uint64, ledger string) {
		t.Helper()
		if got := r.m.store.LastAttempt(r.m.s.Job(job)).Resume.GetStep(); got != step || r.branches(job) != ledger {
			t.Fatalf("it resumes from step %d of %s, want %d of %s", got, r.branches(job), step, ledger)
		}
	}
	r.startAgain(job)
	wantResume(200, "100 200 [300] [400] [500]")
	r.again(job, 60)
	wantResume(200, "100 200 [300] [400] [500]")
	r.commitStep(job, 250)
	r.commitStep(job, 350)
	r.again(job, 60)
	wantResume(350, "-100 -200 250 [300] 350 [400] [500]")

	r.rollBack(job, 400)
	wantResume(400, "-100 -200 [250] 300 [350] 400 [500]")
}

func TestAScanDoesNotBringBackAnAbandonedCheckpointButANewSaveDoes(t *testing.T) {
	r := reservedRig(t, 2)
	spec := batchSpec()
	spec.Requeue, spec.AutomaticRecovery, spec.Checkpoint = true, true, &apiv1.CheckpointOptions{Directories: []string{"/d"}}
	job := r.submit(alice, spec)
	s := saver{r: r, job: job, node: 1, fence: r.startAgain(job).Fence}
	r.ms += 60_000
	old, neverReported := []*apiv1.Checkpoint{r.savedNow("/d", 100), r.savedNow("/d", 200)}, r.savedNow("/d", 300)
	s.scans(old...)
	r.ms += 60_000
	s.fence = r.rollBack(job, 100).Fence
	s.scans(append(old, neverReported)...)
	s.expect("/d/step-100")

	r.ms += 60_000
	r.commitStep(job, 150)
	again := r.savedNow("/d", 200)
	again.ManifestHash = hashOf([]byte("other weights"))
	s.scans(again)
	if got := r.branches(job); got != "100 150 200 [300]" {
		t.Errorf("the ledger has %s", got)
	}
}

func TestNewCodeGetsTheCheckpointOnWhichTheOldKeptFailing(t *testing.T) {
	for _, hasSavedSince := range []bool{false, true} {
		r := reservedRig(t, 4)
		job, _ := r.startLargeRun(&apiv1.RecoveryPolicy{AutoResume: new(true)}, 1, 2)
		r.commitStep(job, 100)
		r.commitStep(job, 300)
		for from := uint64(300); from == 300; from = r.startAgain(job).Resume.GetStep() {
			r.endScript(job, 1)
			r.ms += 120_000
		}
		want := uint64(300)
		if hasSavedSince {
			r.commitStep(job, 150) // The older checkpoint works, so the newest is tried once more.
			r.endScript(job, 143)
			r.startAgain(job)
			r.endScript(job, 1)
			r.startAgain(job)
			want = r.commitStep(job, 200).Step
		}
		r.mustRestart(job, &apiv1.RestartRequest{ScriptBlob: r.uploadScript("#!/bin/sh\nfixed\n")})
		r.endScript(job, 0)
		if got := r.startAgain(job).Resume.GetStep(); got != want {
			t.Errorf("it resumes from step %d, want %d", got, want)
		}
	}
}

func TestALocalCheckpointDoesNotUndoARollback(t *testing.T) {
	spec := batchSpec()
	spec.Checkpoint = &apiv1.CheckpointOptions{LocalDirMb: 100}
	r, job, _ := startGang(t, spec)
	r.commitStep(job, 100)
	r.mustRestart(job, &apiv1.RestartRequest{FromStep: new(uint64(100))})
	r.endScript(job, 143)
	p := r.placement(0xff, 0xf, 1, 2)
	r.placeOn(job, p)
	r.must(member, &logv1.StartAttempt{
		JobId: job, Fence: r.m.s.Attempt(job, 2).Fence, Prepared: prepared(p), LocalResume: &apiv1.ResumePoint{Attempt: 1, Step: 900, SaveTime: r.stamp()},
	})
	if a := r.check().Attempt(job, 2); a.LocalResume != nil || a.Resume.GetStep() != 100 {
		t.Errorf("the rollback resumes from %s and %s", text(a.LocalResume), text(a.Resume))
	}
	if r.restartWithLocalSet(job, 1, 900, 1, 2) {
		t.Error("a later restart returned to the abandoned local checkpoint")
	}
	if !r.restartWithLocalSet(job, 3, 120, 1, 2) {
		t.Error("a local checkpoint of the new branch was refused")
	}
}

func TestANewJobContinuesTheBranchOnWhichAnEarlierOneEnded(t *testing.T) {
	r, earlier, _ := startRestartable(t)
	r.commitStep(earlier, 100)
	r.commitStep(earlier, 300)
	r.rollBack(earlier, 100)
	spec := batchSpec()
	spec.AutomaticRecovery, spec.Checkpoint = true, &apiv1.CheckpointOptions{FromJobId: earlier}
	if got := r.refusalOf(bob, spec); got != "JOB_UNKNOWN" {
		t.Errorf("continuing another user's job: %q", got)
	}
	job := r.submit(alice, spec)
	if got := r.status(job).Reason; got != apiv1.WaitReason_WAIT_REASON_DEPENDENCY {
		t.Errorf("while the earlier job runs, it waits for %v", got)
	}
	r.commitStep(earlier, 200)
	r.endScript(earlier, 0)
	if got := r.startAgain(job).Resume.GetStep(); got != 200 {
		t.Errorf("it resumes from step %d of %s", got, r.branches(job))
	}
}

func TestOnlyTheAttemptAfterAResizeOrRestartHasLessTime(t *testing.T) {
	r := reservedRig(t, 4)
	job, fence := r.startLargeRun(elastic(), 1, 2)
	r.ms += 480_000
	r.must(member, &logv1.NoticeAttempt{JobId: job, Fence: fence, Cause: causeResize, LeadS: 120, Sentence: "it grows"})
	r.keptAfterNotice(job)
	grown := r.startAgain(job)
	r.requeue(job, 0)
	r.reapEverywhere(job)
	if requeued := r.startAgain(job); grown.TimeLimitS != 3000 || requeued.TimeLimitS != 3600 {
		t.Errorf("the grown attempt has %d s, and the requeued one %d", grown.TimeLimitS, requeued.TimeLimitS)
	}
}

func TestAJobWhoseShortTimeLimitIsRaisedGetsTheWholeNotice(t *testing.T) {
	spec := batchSpec()
	spec.TimeLimitS = 60
	spec.Recovery = &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: classTimeLimit, Action: actionRequeue, Tries: 3}}}
	r, job, _ := startGang(t, spec)
	before := r.m.s.Attempt(job, 1).LimitNoticeS
	r.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: 3600}}})
	if after := r.m.s.Attempt(job, 1).LimitNoticeS; before != 30 || after != 120 {
		t.Errorf("the notice comes %d s before the limit, and then %d s", before, after)
	}
}

func TestRaisingTheTimeLimitDoesNotTakeItsNoticeBack(t *testing.T) {
	for _, c := range []struct {
		ranS, limitS uint32
		want         apiv1.JobState
	}{
		{3310, 7200, jobPending}, {3310, Unlimited, jobPending},
		{3200, 7200, apiv1.JobState_JOB_STATE_COMPLETED}, {3200, Unlimited, apiv1.JobState_JOB_STATE_COMPLETED},
	} {
		spec := batchSpec()
		spec.TimeLimitS, spec.WarnSignal = 3600, &apiv1.WarnSignal{Signal: 15, LeadS: 300}
		spec.Recovery = &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: classTimeLimit, Action: actionRequeue, Tries: 3}}}
		r, job, _ := startGang(t, spec)
		r.ms += int64(c.ranS) * 1000
		r.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: c.limitS}}})
		r.ms += 150_000
		r.endScript(job, 0)
		if got := r.status(job).State; got != c.want {
			t.Errorf("raised to %d s after %d s: the job is %v, want %v", c.limitS, c.ranS, got, c.want)
		}
	}
}

func TestAnExitAfterTheTimeLimitsSignalCountsAsTimeLimitUnderARule(t *testing.T) {
	rule := &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: classTimeLimit, Action: actionRequeue, Tries: 3}}}
	for _, c := range []struct {
		policy     *apiv1.RecoveryPolicy
		ranS, code uint32
		want       apiv1.JobState
	}{
		{rule, 3310, 0, jobPending}, {rule, 3310, 143, jobPending}, {rule, 3200, 0, apiv1.JobState_JOB_STATE_COMPLETED},
		{rule, 3200, 143, apiv1.JobState_JOB_STATE_FAILED}, {nil, 3310, 0, apiv1.JobState_JOB_STATE_COMPLETED},
	} {
		spec := batchSpec()
		spec.TimeLimitS, spec.Recovery, spec.WarnSignal = 3600, c.policy, &apiv1.WarnSignal{Signal: 15, LeadS: 300}
		r, job, _ := startGang(t, spec)
		r.ms += int64(c.ranS) * 1000
		r.endScript(job, c.code)
		a := r.m.s.Attempt(job, 1)
		if got := r.status(job).State; got != c.want || (a.Failure == classTimeLimit) != (c.want == jobPending) || records.IsLive(a) {
			t.Errorf("exit code %d after %d s: the job is %v by %v, want %v", c.code, c.ranS, got, a.Failure, c.want)
		}
	}
}
