package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func startEvaluated(t *testing.T, every, backlog uint32) *scriptRun {
	return startScript(t, level.Max, func(spec *apiv1.JobSpec) {
		spec.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec(), Every: every, Backlog: backlog}
	})
}

// expectEvaluations compares the steps that the evaluation jobs were told, in the order of their ids.
func (s *scriptRun) expectEvaluations(want string, skipped uint32) {
	s.t.Helper()
	var steps []string
	for job := range s.check().Jobs(s.job + 1) {
		_, rest, _ := strings.Cut(s.outputs(job.Spec.EnvironmentBlob), "MUSTER_EVALUATE_STEP=")
		steps = append(steps, strings.Split(rest, "\x00")[0])
		if job.Owner.Uid != alice.Uid || job.Status.EvaluatedJobId != s.job {
			s.t.Error(text(job))
		}
	}
	counts := s.status(s.job).VerifiedCheckpoints
	if got := strings.Join(steps, " "); got != want || counts.GetSkippedEvaluations() != skipped {
		s.t.Errorf("evaluated %q with %v, want %q with %d skipped", got, counts, want, skipped)
	}
}

func (s *scriptRun) runEvaluation(job, code uint32) {
	fence := s.start(job, s.placement(1, 0, 2))
	s.report(2, job, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, code, 0)})
	s.report(2, job, fence, &logv1.AttemptReaped{})
}

func TestASaveIsEvaluatedAndAnnouncedOnce(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	s.must(root, webhookAddition(testWebhook("saves", "checkpoint.verified"), false))
	saved := s.sampled(apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_UNSPECIFIED, 10)
	for _, meanwhile := range []func(){
		func() {},
		s.reloadSnapshot,
		func() { saved.Weights = finiteWeights },
		func() {
			saved.JobId, saved.Fence = s.job, s.fence
			s.must(alice, &logv1.CommitCheckpoint{Checkpoint: saved})
		},
		func() { s.failAndBegin() },
		func() { // The evaluation writes its results into the checkpoint.
			s.runEvaluation(2, 0)
			saved.SaveMs = uint64(s.stamp().AsTime().Sub(saved.ModifyTime.AsTime()).Milliseconds())
			saved.ModifyTime, saved.ManifestHash = s.stamp(), hashOf([]byte("with results"))
		},
		func() { saved.Path = "/out/optimizer-10" },
		func() { saved.Path, saved.Step = "/out/last.pt", 0 },
	} {
		meanwhile()
		s.tell(&logv1.CheckpointSeen{Checkpoint: saved})
		s.expectEvaluations("10", 0)
	}
	s.exitScript(0)
	s.expectEvaluations("10", 0)
	s.expectEvents("saves", "checkpoint.verified 1 >RUNNING")
}

func TestCheckpointEventsGoOnlyToWebhooksThatSelectThem(t *testing.T) {
	s := startScript(t, level.Max)
	for _, w := range []*apiv1.Webhook{testWebhook("all"), testWebhook("jobs", "job.*"), testWebhook("saves", "checkpoint.*")} {
		s.must(root, webhookAddition(w, false))
	}
	s.save("/out", 10)
	s.expectEvents("all")
	s.expectEvents("jobs")
	s.expectEvents("saves", "checkpoint.verified 1 >RUNNING")
	s.expectEvaluations("", 0)
}

func TestOnlySoundSavesOfTheJobAreEvaluated(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	older := s.sampled(finiteWeights, 5)
	older.ModifyTime.Seconds -= 86400
	s.tell(&logv1.CheckpointSeen{Checkpoint: older})
	s.saveAs("/out/step-10", 10, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
	s.saveAs("/out/step-20", 20, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN)
	s.saveWeights(nanWeights, 30)
	s.failAndBegin()
	s.expectEvaluations("", 0)
	s.saveWeights(finiteWeights, 10, 30)
	s.expectEvaluations("10 30", 0)
}

func TestEveryNthAndTheLastAreEvaluatedWithinTheBacklog(t *testing.T) {
	s := startEvaluated(t, 2, 2)
	s.save("/out", 10, 20, 30, 40, 50, 60, 70, 80, 90)
	s.expectEvaluations("20 40", 1)
	s.expectSteps("20 40 80", checkpoint.AwaitsEvaluation)
	s.exitScript(0)
	if archived := s.archiveJobs(s.job); len(archived) > 0 {
		t.Fatal("the training left the state before its last evaluation")
	}
	s.reloadSnapshot()
	for job := range uint32(5) {
		s.runEvaluation(job+2, job)
	}
	s.expectEvaluations("20 40 90 80 60", 0)
	s.expectSteps("", checkpoint.AwaitsEvaluation)
	if archived := s.archiveJobs(1, 2, 3, 4, 5, 6); len(archived) != 6 || s.check().Blob(batchSpec().ScriptBlob).GetReferences() != 0 {
		t.Errorf("archived %v, or the script is still held", archived)
	}
}

func TestAFullBacklogOnlyPostponesAnEvaluation(t *testing.T) {
	for name, c := range map[string]struct {
		level, keep uint32
		meanwhile   func(*scriptRun)
		want        string
		skipped     uint32
	}{
		"the checkpoint stays":    {level.Max, 0, (*scriptRun).reloadSnapshot, "10 30 20", 0},
		"retention keeps it":      {level.Max, 2, func(*scriptRun) {}, "10 30 20", 0},
		"retention may delete it": {level.Max, 1, func(*scriptRun) {}, "10 30", 1},
		"it is deleted": {level.Max, 0, func(s *scriptRun) {
			s.tell(&logv1.CheckpointSeen{Checkpoint: &apiv1.Checkpoint{Path: "/out/step-20", Pruned: true}})
		}, "10 30", 1},
		"the training is cancelled": {level.Max, 0, func(s *scriptRun) { s.must(alice, &logv1.CancelJobs{JobIds: []uint32{s.job}}) }, "10 30", 1},
		"an older level":            {level.WholeResults - 1, 0, func(*scriptRun) {}, "10 30", 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level, func(spec *apiv1.JobSpec) {
				spec.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec(), Backlog: 1}
				spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}, Keep: c.keep}
			})
			s.save("/out", 10, 20, 30)
			s.runEvaluation(2, 0)
			s.expectSteps("30", checkpoint.AwaitsEvaluation)
			c.meanwhile(s)
			s.runEvaluation(3, 0)
			s.expectEvaluations(c.want, c.skipped)
		})
	}
}

func TestAnEvaluationPinsItsCheckpointBesideTheUser(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	s.save("/out", 10, 20, 30)
	for i, pin := range []bool{true, false} {
		s.must(alice, &logv1.UpdateCheckpoint{Request: &apiv1.UpdateCheckpointRequest{
			JobId: s.job, Path: fmt.Sprint("/out/step-", 10+10*i), Change: &apiv1.UpdateCheckpointRequest_Pin{Pin: pin},
		}})
	}
	isPrunable := func(c *apiv1.Checkpoint) bool { return slices.Contains(checkpoint.Prunable(s.m.s.Ledger(s.job), 1), c) }
	s.expectSteps("", isPrunable)
	s.runEvaluation(2, 0)
	s.runEvaluation(3, 1)
	s.expectSteps("20", isPrunable)
}

func TestAFullLedgerNeitherLosesNorRepeatsAnEvaluation(t *testing.T) {
	s := startEvaluated(t, 0, 1)
	s.save("/out", 1)
	forgotten := s.sampled(finiteWeights, 2)
	s.tell(&logv1.CheckpointSeen{Checkpoint: forgotten})
	for step := range uint64(recovery.MaxEntries) {
		s.save("/out", step+3)
	}
	s.tell(&logv1.CheckpointSeen{Checkpoint: forgotten})
	s.expectSteps("1 130", checkpoint.AwaitsEvaluation)
}

func TestAPendingEvaluationOfALostCheckpointIsCancelled(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	s.save("/out", 10, 20)
	s.start(2, s.placement(1, 0, 2))
	for _, step := range []uint64{30, 40} {
		s.saveAs("/out/latest", step, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
	}
	for _, path := range []string{"/out/step-10", "/out/step-20"} {
		s.tell(&logv1.CheckpointSeen{Checkpoint: &apiv1.Checkpoint{Path: path, Pruned: true}})
	}
	s.expectEvaluations("10 20 30 40", 2)
	for i, want := range []apiv1.JobState{jobRunning, jobCancelled, jobCancelled, jobPending} {
		if got := s.status(uint32(i + 2)).State; got != want {
			t.Errorf("job %d is %v, want %v", i+2, got, want)
		}
	}
}

func TestAnEvaluationWaitsForTheLimitOnJobs(t *testing.T) {
	s := startEvaluated(t, 0, 0)
	s.changeSettings(func(settings *apiv1.Settings) { settings.MaxActiveJobs = 1 })
	s.save("/out", 10, 20)
	s.expectEvaluations("", 1)
	s.exitScript(0)
	s.expectEvaluations("20", 1)
	s.runEvaluation(2, 0)
	s.expectEvaluations("20 10", 0)
}

func TestACancelledTrainingSubmitsNoMoreEvaluations(t *testing.T) {
	s := startEvaluated(t, 0, 1)
	s.save("/out", 10, 20)
	s.must(alice, &logv1.CancelJobs{JobIds: []uint32{2, s.job}})
	s.exitScript(0)
	s.expectEvaluations("10", 1)
	s.expectSteps("", checkpoint.AwaitsEvaluation)
}

func TestABadEvaluationRefusesItsTraining(t *testing.T) {
	r := twoNodes(t)
	for want, change := range map[string]func(*apiv1.EvaluationOptions){
		"nosuch":     func(o *apiv1.EvaluationOptions) { o.Job.Partitions = []string{"nosuch"} },
		"operator":   func(o *apiv1.EvaluationOptions) { o.Job.Priority = 7 },
		"not stored": func(o *apiv1.EvaluationOptions) { o.Job.ScriptBlob = hashOf([]byte("another")) },
		"of its own": func(o *apiv1.EvaluationOptions) { o.Job.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec()} },
		"an array":   func(o *apiv1.EvaluationOptions) { o.Job.Array = "0-3" },
		"at most 32": func(o *apiv1.EvaluationOptions) { o.Backlog = 33 },
		"has no job": func(o *apiv1.EvaluationOptions) { o.Job = nil },
	} {
		spec := batchSpec()
		spec.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec()}
		change(spec.Evaluation)
		if got := r.do(alice, submissionOf(spec, script)).Submitted[0].Refusal; !strings.Contains(got.GetSentence(), want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}

func TestEvaluationsMoveWithTheirTrainingUnlessTheyHaveAnotherAccount(t *testing.T) {
	for _, c := range []struct {
		level     uint32
		own, want string
	}{
		{level.MovedEvaluations, "lab", "chem"}, {level.MovedEvaluations, "physics", "physics"}, {level.MovedEvaluations - 1, "lab", "lab"},
	} {
		r := newRig(t)
		r.bootAt(c.level)
		r.enforce(func(request *apiv1.ChangeAccountsRequest) {
			request.Accounts[0].Users = []*apiv1.Membership{{User: "alice"}}
			request.Accounts[2].Users = []*apiv1.Membership{{User: "alice"}}
		})
		spec := batchSpec()
		spec.Evaluation = &apiv1.EvaluationOptions{Job: batchSpec()}
		spec.Account, spec.Evaluation.Job.Account = "lab", c.own
		job := r.submit(alice, spec)
		before := r.m.s.Job(job)
		move := &apiv1.UpdateJobRequest{JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Account{Account: "chem"}}
		r.must(alice, &logv1.UpdateJobs{Request: move})
		if got := r.check().Job(job).Spec.Evaluation.Job.Account; got != c.want || before.Spec.Evaluation.Job.Account != c.own {
			t.Errorf("%+v: the evaluations have the account %s, and had %s", c, got, before.Spec.Evaluation.Job.Account)
		}
	}
}
