package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// scriptRun plays the script of an --auto-resume job on one node. Each of its actions takes ten seconds.
type scriptRun struct {
	*rig
	job   uint32
	fence *apiv1.Fence
}

func startScript(t *testing.T, at uint32, changes ...func(*apiv1.JobSpec)) *scriptRun {
	r := newRig(t)
	r.bootAt(at)
	r.join("n1", 8, 4)
	r.join("n2", 8, 4)
	return r.submitScript(changes...)
}

func (r *rig) submitScript(changes ...func(*apiv1.JobSpec)) *scriptRun {
	spec := batchSpec()
	spec.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true)}
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}}
	for _, change := range changes {
		change(spec)
	}
	s := &scriptRun{rig: r, job: r.submit(alice, spec)}
	s.begin()
	return s
}

// begin starts an attempt whose first node finds some checkpoints damaged.
func (s *scriptRun) begin(damaged ...string) {
	s.t.Helper()
	s.ms += 100_000
	number, p := s.status(s.job).Attempt+1, s.placement(0xff, 0, 1)
	s.must(member, &logv1.Place{JobId: s.job, Attempt: number, PlacementNumber: 1, Placement: p, Partition: "main"})
	s.fence = s.m.s.Attempt(s.job, number).Fence
	s.must(member, &logv1.StartAttempt{JobId: s.job, Fence: s.fence, Prepared: prepared(p), Resume: &logv1.ResumeCheck{Torn: damaged}})
}

func (s *scriptRun) attempt() *apiv1.Attempt { return s.check().Attempt(s.job, s.fence.Attempt) }

func (s *scriptRun) tell(event any) {
	s.ms += 10_000
	s.report(1, s.job, s.fence, event)
}

func (s *scriptRun) srun(line string) *apiv1.Step {
	s.ms += 10_000
	args := strings.Fields(line)
	id := s.must(alice, &logv1.CreateStep{JobId: s.job, Spec: &apiv1.StepSpec{
		Name: args[0], Args: args, WorkDir: "/home", Resources: &apiv1.ResourceRequest{NodesMin: 1, NodesMax: 1, Ntasks: 1, Overlap: true},
	}}).StepId
	step := s.m.s.Step(s.job, s.fence.Attempt, id)
	s.must(member, &logv1.StartStep{JobId: s.job, StepId: id, Fence: s.fence, Prepared: prepared(step.Placement)})
	return step
}

func (s *scriptRun) exit(step *apiv1.Step, code uint32) {
	s.tell(&logv1.StepEnded{StepId: step.Id, Exits: exits(0, 1, code, 0)})
}

func (s *scriptRun) saveAs(path string, step uint64, verdict apiv1.CheckpointVerdict) {
	s.ms += 10_000
	c := s.savedNow("", step)
	c.Path, c.Verdict, c.ModifyTime, c.ManifestHash = path, verdict, s.stamp(), hashOf(fmt.Append(nil, s.ms))
	s.tell(&logv1.CheckpointSeen{Checkpoint: c})
}

func (s *scriptRun) save(dir string, steps ...uint64) {
	for _, step := range steps {
		s.saveAs(fmt.Sprintf("%s/step-%d", dir, step), step, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
	}
}

// train runs a step that saves, and returns it.
func (s *scriptRun) train(line string, code uint32, dir string, steps ...uint64) *apiv1.Step {
	step := s.srun(line)
	s.save(dir, steps...)
	s.exit(step, code)
	return step
}

func (s *scriptRun) logSteps(first ...uint64) {
	s.tell(&logv1.Progressed{Step: first[len(first)-1], HasTrained: true, FirstSteps: first})
}

func (s *scriptRun) exitScript(code uint32) *apiv1.Attempt {
	s.exit(&apiv1.Step{Id: BatchStep}, code)
	s.tell(&logv1.AttemptReaped{})
	return s.attempt()
}

func (s *scriptRun) failAndBegin(damaged ...string) {
	s.exitScript(1)
	s.begin(damaged...)
}

func warningsOf(a *apiv1.Attempt) (text string) {
	for _, w := range a.Warnings {
		text += w.Message
	}
	return text
}

func TestAFailedTrainingFailsTheAttemptWhateverTheScriptReturns(t *testing.T) {
	for name, play := range map[string]func(*scriptRun){
		"it has saved": func(s *scriptRun) { s.train("python t.py", 1, "/out", 10) },
		"it has only logged": func(s *scriptRun) {
			step := s.srun("python t.py")
			s.logSteps(1)
			s.exit(step, 1)
		},
		"an evaluation follows": func(s *scriptRun) {
			s.train("python t.py", 1, "/out", 10)
			s.exit(s.srun("python eval.py"), 0)
		},
		"another training follows": func(s *scriptRun) {
			s.train("bash run.sh", 1, "/out/pre", 10)
			s.train("bash run.sh", 0, "/out/sft", 10, 20)
		},
		"a monitor outlasts it": func(s *scriptRun) {
			monitor := s.srun("monitor")
			s.train("python t.py", 1, "/out", 10)
			s.exit(monitor, 0)
		},
		"it is one of two at a time": func(s *scriptRun) {
			other := s.srun("python t.py --out=/out/a")
			s.train("python t.py --out=/out/b", 1, "/out/b", 10)
			s.save("/out/a", 10, 20)
			s.exit(other, 0)
		},
		"somebody terminates it": func(s *scriptRun) { s.train("python t.py /out", 143, "/out", 10) },
		"its retry fails too": func(s *scriptRun) {
			s.train("python t.py", 1, "/out", 10)
			s.train("python t.py", 1, "/out", 20)
		},
		"it trained in an earlier attempt": func(s *scriptRun) {
			s.exit(s.srun("python prepare.py"), 0)
			s.train("python t.py --port 1234", 1, "/out", 10)
			s.failAndBegin()
			s.exit(s.srun("python t.py --port 987"), 1)
		},
		"the script's end overtakes it": func(s *scriptRun) {
			step := s.srun("python t.py")
			s.save("/out", 10)
			s.exit(&apiv1.Step{Id: BatchStep}, 0)
			s.exit(step, 1)
		},
	} {
		s := startScript(t, level.Max)
		play(s)
		if a := s.exitScript(0); a.Failure != classUserCode || a.Action != actionInPlace {
			t.Errorf("%s: the attempt ended as %v, followed by %v", name, a.Failure, a.Action)
		}
	}
}

func TestAScriptThatDealsWithAFailedStepCompletes(t *testing.T) {
	for name, play := range map[string]func(*scriptRun){
		"side steps before and after": func(s *scriptRun) {
			s.exit(s.srun("python probe.py"), 1)
			s.train("python t.py", 0, "/out", 10)
			s.exit(s.srun("python upload.py"), 1)
		},
		"a side step during the last save": func(s *scriptRun) {
			step := s.srun("python t.py")
			s.save("/out", 10)
			s.train("python eval.py", 1, "/out", 20)
			s.exit(step, 0)
		},
		"a side step after a restart with nothing left to train": func(s *scriptRun) {
			s.train("python t.py", 0, "/out", 10)
			s.failAndBegin()
			s.exit(s.srun("python upload.py"), 1)
		},
		"a retry": func(s *scriptRun) {
			s.train("python t.py", 1, "/out", 10)
			s.exit(s.srun("python t.py"), 0)
		},
		"a retry with other arguments": func(s *scriptRun) {
			s.train("python t.py", 1, "/out", 10)
			s.train("python t.py --small-batches", 0, "/out", 20)
		},
		"a server that exits with an error": func(s *scriptRun) {
			server := s.srun("serve")
			s.train("python t.py", 0, "/out", 10)
			s.exit(server, 1)
		},
		"a monitor of the directory": func(s *scriptRun) {
			monitor := s.srun("tensorboard --logdir /out")
			s.train("python t.py", 0, "/out", 10)
			s.exit(monitor, 143)
		},
		"the server of a script that trains by itself": func(s *scriptRun) { s.train("serve", 143, "/out", 10) },
		"a monitor of a script that trains by itself": func(s *scriptRun) {
			s.train("monitor", 1, "/out", 10)
			s.save("/out", 20)
		},
	} {
		s := startScript(t, level.Max)
		play(s)
		if a := s.exitScript(0); a.FinalState != jobCompleted {
			t.Errorf("%s: the attempt ended as %v: %s", name, a.Failure, a.EndSentence)
		}
	}
}

func TestUnderSlurmsRuleAFailedLastStepGivesAWarning(t *testing.T) {
	for name, c := range map[string]struct {
		level, code uint32
		policy      *apiv1.RecoveryPolicy
		warns       bool
	}{
		"a plain job":  {level.Max, 1, nil, true},
		"the option":   {level.Max, 1, &apiv1.RecoveryPolicy{AutoResume: new(true), IgnoreStepFailures: true}, true},
		"a sound step": {level.Max, 0, nil, false},
		"level 10":     {10, 1, &apiv1.RecoveryPolicy{AutoResume: new(true)}, false},
	} {
		s := startScript(t, c.level, func(spec *apiv1.JobSpec) { spec.Recovery = c.policy })
		s.train("python t.py", c.code, "/out", 10)
		if a := s.exitScript(0); a.FinalState != jobCompleted || strings.Contains(warningsOf(a), "last step") != c.warns {
			t.Errorf("%s: %v with the warnings %q", name, a.FinalState, warningsOf(a))
		}
	}
}

func withResumeArgs(spec *apiv1.JobSpec) { spec.Checkpoint.ResumeArgs = []string{"--resume", "{path}"} }

// expectResume runs a step to which the script passes its arguments, and checks the checkpoint that it gets.
func (s *scriptRun) expectResume(line, want string) *apiv1.Step {
	s.t.Helper()
	step := s.srun(line + " --resume " + s.attempt().Resume.GetPath())
	if want != "" {
		line += " --resume " + want
	}
	if got := strings.Join(step.Spec.Args, " "); got != line {
		s.t.Errorf("the step runs %q, want %q", got, line)
	}
	return step
}

func TestTwoTrainingsInOneScriptKeepTheirOwnCheckpoints(t *testing.T) {
	for _, lines := range [][2]string{{"t.py pre", "t.py sft"}, {"t.py --stage 1", "t.py --stage 2"}, {"run.sh", "run.sh"}} {
		s := startScript(t, level.Max, withResumeArgs)
		s.train(lines[0], 1, "/out/pre", 10)
		s.failAndBegin()
		first := s.expectResume(lines[0], "/out/pre/step-10")
		s.save("/out/pre", 60)
		s.exit(first, 0)
		s.exit(s.expectResume(lines[1], ""), 1)
		for _, own := range []string{"", "/out/sft/step-10"} {
			s.failAndBegin()
			s.exit(s.expectResume(lines[0], "/out/pre/step-60"), 0)
			second := s.expectResume(lines[1], own)
			s.save("/out/sft", 10)
			s.exit(second, 1)
		}
	}
}

func TestAFailedTrialPassesItsCheckpointOnlyToItsRetry(t *testing.T) {
	for _, trials := range [][3]string{{"t.py a", "t.py b", "t.py c"}, {"t.py --lr 1", "t.py --lr 2", "t.py --lr 3"}} {
		s := startScript(t, level.Max, withResumeArgs)
		s.exit(s.srun(trials[0]), 1)
		s.train(trials[1], 1, "/out/b", 5)
		s.failAndBegin()
		s.exit(s.expectResume(trials[0], ""), 1)
		for range 2 {
			s.exit(s.expectResume(trials[1], "/out/b/step-5"), 1)
		}
		s.expectResume(trials[2], "")
	}
}

func TestASkippedTrainingPassesNoCheckpointOn(t *testing.T) {
	s := startScript(t, level.Max, withResumeArgs)
	s.train("t.py --stage 1", 0, "/out/pre", 60)
	s.exit(s.srun("t.py --stage 2"), 1)
	s.failAndBegin()
	s.expectResume("t.py --stage 2", "")
}

func TestOneTrainingKeepsItsCheckpointWhenItsCommandAndDirectoryChange(t *testing.T) {
	s := startScript(t, level.Max, withResumeArgs)
	s.train("t.py fast", 1, "/out/a", 10)
	s.failAndBegin()
	s.exit(s.expectResume("prefetch", "/out/a/step-10"), 0)
	step := s.expectResume("t.py slow", "/out/a/step-10")
	s.save("/out/b", 20)
	s.exit(step, 1)
	s.failAndBegin()
	s.expectResume("t.py fast", "/out/b/step-20")
	if text := warningsOf(s.attempt()); text != "" {
		t.Error(text)
	}
}

func TestTwoTrainingsWithoutSrunGiveAWarning(t *testing.T) {
	s := startScript(t, level.Max, withResumeArgs)
	s.save("/out/pre", 50, 60)
	s.save("/out/sft", 10)
	s.failAndBegin()
	if !strings.Contains(warningsOf(s.attempt()), "several trainings") {
		t.Errorf("no warning in %v", s.attempt())
	}
}
