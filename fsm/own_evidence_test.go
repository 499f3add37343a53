package fsm

import (
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The fingerprints of two errors.
const workersError, trainersError = 1, 2

// endWithError lets ten seconds pass, and ends a step's task. The fingerprint is 0 if it prints no error.
func (s *scriptRun) endWithError(step, code uint32, fingerprint uint64, wasStopped bool) {
	s.ms += 10_000
	ended := &logv1.StepEnded{StepId: step, Exits: exits(0, 1, code, 0)}
	hasFailed := code != 0 && !wasStopped
	if ended.Exits[0].EndedBySupervisor = wasStopped; hasFailed {
		ended.FirstFailure = &apiv1.FailedTask{Code: code}
	}
	if fingerprint != 0 {
		ended.FirstError = &apiv1.ProgramError{Kind: errorOfScript, Fingerprint: fingerprint, Time: s.stamp(), TaskFailed: hasFailed}
	}
	s.report(1, s.job, s.fence, ended)
}

func (s *scriptRun) endScriptWithError(code uint32, fingerprint uint64) *apiv1.Attempt {
	s.endWithError(BatchStep, code, fingerprint, false)
	s.tell(&logv1.AttemptReaped{})
	return s.attempt()
}

func (s *scriptRun) stopStep(step *apiv1.Step) {
	s.must(alice, &logv1.CancelJobs{JobIds: []uint32{s.job}, Step: &step.Id})
}

func TestTheFirstErrorIsNotOneThatTheTrainingHasOutlived(t *testing.T) {
	for name, c := range map[string]struct {
		level              uint32
		isInSrun, trainsOn bool
		want               uint64
	}{
		"a trainer in the script": {level.Max, false, true, trainersError},
		"a trainer in an srun":    {level.Max, true, true, trainersError},
		"a crash that follows":    {level.Max, true, false, workersError},
		"below the level":         {level.OwnEvidence - 1, true, true, workersError},
	} {
		s := startScript(t, c.level)
		var trainer *apiv1.Step
		if c.isInSrun {
			trainer = s.srun("train")
		}
		s.endWithError(s.srun("serve").Id, 1, workersError, false)
		if c.trainsOn {
			s.logSteps(20)
		}
		if c.isInSrun {
			s.endWithError(trainer.Id, 2, trainersError, false)
		}
		if a := s.endScriptWithError(2, trainersError); a.FirstError.GetFingerprint() != c.want {
			t.Errorf("%s: the first error is %s", name, text(a.FirstError))
		}
	}
}

func TestTheErrorOfAGroupThatHasRestartedDoesNotExplainTheAttemptsEnd(t *testing.T) {
	g := startGroups(t, &apiv1.RecoveryRule{Failure: classUserCode, Action: actionInPlace})
	worker := g.createStep(1).StepId
	g.startStep(worker)
	g.report(2, g.job, g.fence, g.endWith(worker, 0, 1, written(errorOfScript)))
	g.reportChecks(2)
	g.report(1, g.job, g.fence, g.endWith(BatchStep, 0, 1, written(errorUnclear)))
	g.reapEverywhere(g.job)
	if a := g.attempt(); a.FirstError.GetKind() != errorUnclear || a.Diagnosis.Evidence[0].Node != "n1" {
		t.Errorf("the attempt is %s", text(a))
	}
}

func TestAServerThatIsStoppedBlamesNoNodeAndGivesNoError(t *testing.T) {
	for name, c := range map[string]struct {
		play       func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt
		blamesNode bool
		wantError  uint64
	}{
		"srun --wait": {play: func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt {
			s.stopStep(server)
			s.endWithError(server.Id, 143, 0, true)
			return s.endScriptWithError(143, 0)
		}},
		"a server that then fails by itself": {play: func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt {
			s.stopStep(server)
			s.endWithError(server.Id, 1, workersError, false)
			return s.endScriptWithError(1, workersError)
		}},
		"a server that outlasts the script": {play: func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt {
			s.endWithError(BatchStep, 0, 0, false)
			s.endWithError(server.Id, 1, workersError, true)
			s.tell(&logv1.AttemptReaped{})
			return s.attempt()
		}},
		"a task that had crashed before": {blamesNode: true, play: func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt {
			crash := &apiv1.FailedTask{Code: 1, Time: s.stamp()}
			s.ms += 5000
			s.stopStep(server)
			s.tell(&logv1.StepEnded{StepId: server.Id, Exits: exits(0, 1, 1, 0), FirstFailure: crash})
			return s.endScriptWithError(1, 0)
		}},
		"a script that has crashed": {blamesNode: true, wantError: trainersError, play: func(s *scriptRun, server *apiv1.Step) *apiv1.Attempt {
			s.stopStep(server)
			s.endWithError(server.Id, 1, workersError, true)
			return s.endScriptWithError(1, trainersError)
		}},
	} {
		s := startScript(t, level.Max)
		a := c.play(s, s.srun("serve"))
		if blamesNode := len(a.Diagnosis.GetEvidence()) > 0; blamesNode != c.blamesNode || a.FirstError.GetFingerprint() != c.wantError {
			t.Errorf("%s: the error is %v, and the diagnosis %v", name, a.FirstError, a.Diagnosis)
		}
	}
}

func TestAServerThatIsStoppedAfterTheTrainingLeadsToNoHold(t *testing.T) {
	for lastStep, want := range map[uint64]string{40: "FAILED 2", 20: "HELD 4"} {
		got := startScript(t, level.Max).repeat(func(s *scriptRun, _ bool) {
			both := s.srun("train-and-serve")
			s.logSteps(lastStep)
			s.stopStep(both)
			s.tell(&apiv1.TrainingEnd{Step: lastStep, TotalSteps: 40, LoggedStep: lastStep, StepId: both.Id})
			s.endWithError(both.Id, 143, 0, true)
			s.endScriptWithError(143, 0)
		})
		if got != want {
			t.Errorf("after step %d of 40: %s, want %s", lastStep, got, want)
		}
	}
}

func TestAFinishedTrainingBesideAServerIsNoHang(t *testing.T) {
	const other, trainer = 0, 1
	for name, c := range map[string]struct {
		code    uint32
		told    activity
		isSound bool
	}{
		"a server":                        {0, activity{hasTrained: [2]bool{trainer: true}}, true},
		"a training in the script":        {0, activity{hasFinishedScript: true}, true},
		"another training that hangs":     {0, activity{hasTrained: [2]bool{true, true}}, false},
		"the copy of a training's end":    {0, activity{hasTrained: [2]bool{other: true}, hasFinishedScript: true}, false},
		"a training that has failed":      {1, activity{hasTrained: [2]bool{trainer: true}}, false},
		"a training that prints no steps": {0, idling, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := startWatchedRun(t)
			w.srun("serve")
			step := w.srun("train")
			w.train(2 * minuteS)
			w.exit(step, c.code)
			if isSound := w.play(c.told, hourS) == 0; isSound != c.isSound {
				t.Errorf("the watch is %s", text(w.current().Watch))
			}
		})
	}
}
