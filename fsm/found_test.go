package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

func declareNothing(spec *apiv1.JobSpec) { spec.Checkpoint, spec.WorkDir = nil, "/w" }

func asTorn(c *apiv1.Checkpoint) { c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL }

func asDiverged(c *apiv1.Checkpoint) { c.Weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN }

func (s *scriptRun) findSave(step uint64, changes ...func(*apiv1.Checkpoint)) {
	s.ms += 10_000
	c := s.savedNow("", step)
	c.Path, c.FoundDirectory = fmt.Sprint("/w/my 5%/step-", step), "/w/my 5%"
	c.Verdict, c.ModifyTime = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, s.stamp()
	for _, change := range changes {
		change(c)
	}
	s.tell(&logv1.CheckpointSeen{Checkpoint: c})
}

func TestAJobThatFailsOnAFoundSaveIsHeldWithTheCommandThatCuresIt(t *testing.T) {
	for at, spoil := range map[uint32]func(*apiv1.Checkpoint){level.Max: asTorn, level.SoundResumes - 1: asDiverged} {
		s := startScript(t, at, declareNothing)
		s.findSave(10)
		s.findSave(20, spoil)
		s.failAndBegin()
		command := fmt.Sprintf("muster restart %d --now --checkpoint-dir='/w/my 5%%%%' (to set it aside and resume from step 10)", s.job)
		if a := s.attempt(); !a.Resume.GetFound() || !strings.HasSuffix(warningsOf(a), command) {
			t.Fatalf("the restart lacks its warning: %v", a)
		}
		s.failAndBegin()
		s.tell(&logv1.AttemptReaped{})
		if status := s.status(s.job); !strings.HasSuffix(status.Intervention.GetMessage(), command) {
			t.Fatalf("the job is not held with the command: %v", status)
		}
		s.mustRestart(s.job, &apiv1.RestartRequest{Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/w/my 5%%"}}})
		s.begin()
		if a := s.attempt(); a.Resume.GetStep() != 10 || a.Resume.Found || len(a.Warnings) > 0 {
			t.Fatalf("the command has not helped: %v", a)
		}
	}
}

func TestAFoundSaveNeverStopsASoundJob(t *testing.T) {
	for name, play := range map[string]func(*scriptRun){
		"it is only in doubt": func(s *scriptRun) {
			s.findSave(20)
			s.divergeAfter(20)
			s.failAndBegin()
			s.logSteps(21, 22)
		},
		"it is gone": func(s *scriptRun) { s.failAndBegin("/w/my 5%/step-10") },
		"the program passes over it": func(s *scriptRun) {
			s.findSave(20, asTorn)
			s.failAndBegin()
			s.logSteps(11, 12)
			s.failAndBegin()
		},
		"its NaN is accepted": func(s *scriptRun) {
			s.changePolicy(alice, &apiv1.PolicyChange{Rules: []*apiv1.FindingRule{{Finding: policy.NaNWeights, Response: policy.Warn}}})
			s.findSave(20, asDiverged)
			s.failAndBegin()
			s.logSteps(21, 22)
		},
		"a person has removed it": func(s *scriptRun) {
			s.findSave(30, asDiverged)
			s.failAndBegin()
			s.releaseAndBegin()
			s.findSave(20)
			s.failAndBegin()
		},
	} {
		s := startScript(t, level.Max, declareNothing)
		s.findSave(10)
		if play(s); s.attempt().State != attemptRunning {
			t.Fatalf("%s: the job does not run: %v", name, s.status(s.job))
		}
		if s.exitScript(0); s.status(s.job).State != jobCompleted {
			t.Errorf("%s: the job has not completed: %v", name, s.status(s.job))
		}
	}
}

func TestARegularSaveDoesNotShowThatLightningLoadedItsSaveOfANotice(t *testing.T) {
	for name, want := range map[string]string{"hpc_ckpt_1.ckpt": "saves hangs crash", "step-76": "saves resume hangs crash"} {
		s := startScript(t, level.FoundDirectories, declareNothing)
		s.findSave(70)
		s.findSave(76, func(c *apiv1.Checkpoint) { c.Path = c.FoundDirectory + "/" + name })
		s.failAndBegin()
		s.findSave(80)
		s.expectAnswers(want)
	}
}

func TestBesideAnotherJobAFoundSaveNeedsProof(t *testing.T) {
	s := startScript(t, level.Max, declareNothing)
	spec := batchSpec()
	declareNothing(spec)
	other, p := s.submit(alice, spec), s.placement(0xff, 0, 2)
	s.must(member, &logv1.Place{JobId: other, Attempt: 1, PlacementNumber: 1, Placement: p, Partition: "main"})
	s.must(member, &logv1.StartAttempt{JobId: other, Fence: s.m.s.Attempt(other, 1).Fence, Prepared: prepared(p)})
	s.findSave(10)
	s.findSave(20, func(c *apiv1.Checkpoint) { c.Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN })
	s.findSave(30)
	s.findSave(40, func(c *apiv1.Checkpoint) { c.Path = c.FoundDirectory + "/other-40" })
	if entries := s.check().Ledger(s.job); len(entries) != 2 || entries[0].Step != 20 || entries[1].Step != 30 {
		t.Errorf("only the proven save and its successor are the job's, but it has %v", entries)
	}
}

func TestACommitEndsTheSearch(t *testing.T) {
	s := startScript(t, level.Max, declareNothing)
	s.findSave(50)
	own := s.savedNow("/own", 10)
	own.JobId, own.Fence = s.job, s.fence
	s.must(alice, &logv1.CommitCheckpoint{Checkpoint: own})
	s.findSave(60)
	if best := checkpoint.Candidates(s.check().Ledger(s.job), nil); len(best) != 1 || best[0].Step != 10 {
		t.Errorf("the job may resume from %v", best)
	}
}

func TestARollbackNeedsItsFoundDirectoryDeclared(t *testing.T) {
	s := startScript(t, level.Max, declareNothing)
	s.findSave(10)
	s.findSave(20)
	for dir, isRefused := range map[string]bool{"/elsewhere": true, "/w": false} {
		request := &apiv1.RestartRequest{FromStep: new(uint64(10)), Checkpoint: &apiv1.CheckpointOptions{Directories: []string{dir}}}
		if refusal := s.restartAs(alice, s.job, request); (refusal != "") != isRefused {
			t.Errorf("with %s the answer is %q", dir, refusal)
		}
	}
}
