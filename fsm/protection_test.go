package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
)

func (s *scriptRun) protection() *apiv1.Protection { return ProtectionOf(s.check(), s.m.s.Job(s.job)) }

// expectAnswers takes a list such as "saves !resume", which leaves out what is not yet seen.
func (s *scriptRun) expectAnswers(want string) {
	s.t.Helper()
	var got []string
	for _, c := range s.protection().Checks {
		name := strings.ToLower(strings.TrimPrefix(c.Question.String(), "QUESTION_"))
		if c.Answer == apiv1.ProtectionCheck_ANSWER_YES {
			got = append(got, name)
		} else if c.Answer == apiv1.ProtectionCheck_ANSWER_NO && c.Remedy != "" {
			got = append(got, "!"+name)
		}
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("got %q, want %q: %s", got, want, text(s.protection()))
	}
}

// leaveAtNotice restarts the job with a grace period, in which it saves some steps and then waits.
func (s *scriptRun) leaveAtNotice(waitS int64, steps ...uint64) {
	s.mustRestart(s.job, &apiv1.RestartRequest{GraceS: new(uint32(120))})
	s.save("/out", steps...)
	s.ms += 1000 * waitS
	s.failAndBegin()
}

func TestProtectionFollowsTheEvidence(t *testing.T) {
	crashAndLog := func(steps ...uint64) func(*scriptRun) {
		return func(s *scriptRun) {
			s.failAndBegin()
			s.logSteps(steps...)
		}
	}
	crashAndSave := func(dir string, steps ...uint64) func(*scriptRun) {
		return func(s *scriptRun) {
			s.failAndBegin()
			s.save(dir, steps...)
		}
	}
	saveAndLogAtNotice := func(saved, logged uint64) func(*scriptRun) {
		return func(s *scriptRun) {
			s.mustRestart(s.job, &apiv1.RestartRequest{GraceS: new(uint32(120))})
			s.save("/out", saved)
			s.ms += 5000
			s.logSteps(logged)
			s.failAndBegin()
		}
	}
	// Each job has reported every tenth step, and saved step 100.
	for _, c := range []struct {
		name, want string
		play       func(*scriptRun)
	}{
		{"a loss", "saves hangs nans", func(s *scriptRun) { s.tell(&logv1.Progressed{LossMicros: new(int64(1))}) }},
		{"a restart that still loads", "saves hangs crash", func(s *scriptRun) { s.failAndBegin() }},
		{"it reports a later step", "saves resume hangs crash", crashAndLog(110)},
		{"it reports an earlier step", "saves !resume hangs crash", crashAndLog(10)},
		{"it saves a later step", "saves resume hangs crash", crashAndSave("/out", 200)},
		{"it saves the same step", "saves !resume hangs crash", crashAndSave("/out", 100, 200)},
		{"it starts over elsewhere", "saves !resume hangs crash", crashAndSave("/out/version_1", 50, 150)},
		{"it may have caught up elsewhere", "saves hangs crash", func(s *scriptRun) {
			s.failAndBegin()
			s.ms += 40_000
			s.save("/out/version_1", 200)
		}},
		{"it resumes only once", "saves !resume hangs crash", func(s *scriptRun) {
			crashAndLog(110)(s)
			crashAndLog(10)(s)
		}},
		{"it saves at a notice", "saves hangs notice", func(s *scriptRun) { s.leaveAtNotice(0, 104) }},
		{"it dies of a notice", "saves hangs !notice", func(s *scriptRun) { s.leaveAtNotice(0) }},
		{"a regular save in the grace period", "saves hangs !notice", func(s *scriptRun) { s.leaveAtNotice(120, 200) }},
		{"a regular save and a crash in the grace period", "saves hangs !notice", saveAndLogAtNotice(200, 240)},
		{"the same with a save of an unknown step", "saves hangs", saveAndLogAtNotice(0, 240)},
		{"it ends its step after the save of a notice", "saves hangs notice", saveAndLogAtNotice(104, 105)},
		{"it finishes in the grace period", "saves hangs !notice", func(s *scriptRun) { s.leaveAtNotice(0, 200, 300, 400) }},
		{"a notice while it loads", "saves hangs notice", func(s *scriptRun) {
			s.leaveAtNotice(0, 104)
			s.leaveAtNotice(0)
		}},
		{"its saves stop", "!saves hangs !nans", func(s *scriptRun) {
			s.ms += 2 * hourS * 1000
			s.logSteps(9000)
		}},
		{"a new script", "", func(s *scriptRun) {
			crashAndLog(110)(s)
			s.leaveAtNotice(0, 114)
			s.expectAnswers("saves resume hangs crash notice")
			s.mustRestart(s.job, &apiv1.RestartRequest{ScriptBlob: s.uploadScript("#!/bin/sh\nnew\n")})
			s.failAndBegin()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startScript(t, level.ObservedProtection)
			s.expectAnswers("")
			s.logSteps(10, 20)
			s.save("/out", 100)
			c.play(s)
			s.expectAnswers(c.want)
		})
	}
}

func TestProtectionTakesNoStepForAResumeThatAFreshStartShowsToo(t *testing.T) {
	s := startScript(t, level.ObservedProtection)
	s.save("/out", 400)
	s.logSteps(500)
	s.failAndBegin()
	s.logSteps(500)
	s.expectAnswers("saves hangs crash")
}

func TestProtectionNamesWhatTheOptionsRuleOut(t *testing.T) {
	s := startScript(t, level.ObservedProtection, func(spec *apiv1.JobSpec) { spec.Recovery, spec.Checkpoint = nil, nil })
	if s.protection() != nil {
		t.Error("a job that is no training has answers")
	}
	s.logSteps(10)
	s.expectAnswers("!hangs !nans !crash")
}

func TestProtectionSaysWhatANodeCannotSee(t *testing.T) {
	s := startScript(t, level.ObservedProtection)
	hangs := func() *apiv1.ProtectionCheck { return s.protection().Checks[2] }
	if hangs().Remedy != "" {
		t.Errorf("a sound node gives %s", text(hangs()))
	}
	node := s.m.s.Node(s.m.s.Attempt(s.job, 1).Placement.Groups[0].Nodes[0])
	node.Spec.Limitations = []string{nodestatus.SpinLimitation + "allow it", nodestatus.MemoryLimitation}
	p := ProtectionOf(&s.m.s.View, s.m.s.Job(s.job))
	node.Spec.Limitations = nil
	if c := p.Checks[2]; !strings.Contains(c.Message, "cannot tell a rank") || !strings.HasSuffix(c.Remedy, "allow it") {
		t.Errorf("got %s", text(c))
	}
	if c := p.Checks[4]; !strings.Contains(c.Message, "ends the whole pod") || !strings.Contains(c.Remedy, "singleProcessOOMKill") {
		t.Errorf("got %s", text(c))
	}
}

func TestProtectionHasTheRemedyOfTheFramework(t *testing.T) {
	for command, want := range map[string]string{
		"python train.py":              "ckpt_step100.pt",
		"torchrun train.py":            "dcp.save",
		"torchrun -m torchtitan.train": "checkpoint.interval",
	} {
		s := startScript(t, level.ObservedProtection)
		s.srun(command)
		s.logSteps(10)
		s.ms += 2 * hourS * 1000
		s.logSteps(9000)
		if got := s.protection().Checks[0].Remedy; !strings.Contains(got, want) {
			t.Errorf("%s: %q lacks %q", command, got, want)
		}
	}
}

func TestProtectionTakesStepAndRateFromSavesIfTheOutputCountsWithinAnEpoch(t *testing.T) {
	s := startScript(t, level.ObservedProtection)
	s.tell(&logv1.Progressed{Step: 4, HasTrained: true})
	for minute := range uint64(3) {
		s.ms += 30_000
		s.save("/out", 120+120*minute)
		s.tell(&logv1.Progressed{Step: 39, HasTrained: true})
	}
	if p := s.protection(); p.Step != 360 || p.StepUs/10_000 != 50 {
		t.Error(text(p))
	}
}

func TestACounterThatEndedWithTheFirstEpochIsNoLongerTheStep(t *testing.T) {
	for _, c := range []struct {
		firstSteps  []uint64
		saved, want uint64
	}{{nil, 0, 0}, {nil, 10, 10}, {nil, 40, 40}, {[]uint64{1}, 0, 16}} {
		s := startScript(t, level.ObservedProtection)
		s.tell(&logv1.Progressed{Step: 16, LastStep: 16, LastTime: s.stamp(), HasTrained: true, FirstSteps: c.firstSteps})
		s.save("/out", c.saved)
		s.tell(&logv1.Progressed{Step: 16, LastTime: s.stamp(), HasTrained: true, LossMicros: new(int64(1))})
		if plotted := s.attempt().Samples[1].Step; (plotted == 16) != (c.want == 16) {
			t.Errorf("%+v: step %d is plotted", c, plotted)
		}
		if watched, shown := s.attempt().Watch.Step, s.protection().Step; watched != c.want || shown != c.want {
			t.Errorf("%+v: the watch has step %d, and the answers %d", c, watched, shown)
		}
	}
}

// countWarnings counts in the output of all attempts.
func (w *watchedRun) countWarnings(beginning string) (count int) {
	for a := range w.m.s.Attempts(w.job) {
		for _, signal := range a.Signals {
			if strings.HasPrefix(signal.Notification, "muster: warning: "+beginning) {
				count++
			}
		}
	}
	return count
}

// trainAt reports once a minute.
func (w *watchedRun) trainAt(stepsPerMinute uint64, minutes int) {
	for range minutes {
		w.ms, w.step = w.ms+1000*minuteS, w.step+stepsPerMinute
		w.report(3, w.job, w.fence, &logv1.Progressed{
			Step: w.step, LossMicros: new(int64(1)), HasTrained: true, FirstSteps: []uint64{1},
		})
	}
}

func TestProtectionWarnsOnceOfALastingNo(t *testing.T) {
	w := startWatchedRun(t)
	if w.trainAt(60, 65); w.countWarnings("") > 0 {
		t.Fatalf("a short job is warned: %s", text(w.attempt()))
	}
	w.trainAt(60, 30)
	w.restart()
	if w.trainAt(60, 100); w.countWarnings("") != 1 || w.countWarnings("Muster finds no recent checkpoint") != 1 {
		t.Errorf("%d warnings", w.countWarnings(""))
	}
}

func TestProtectionDoesNotWarnAJobThatAskedForNoRecovery(t *testing.T) {
	w := startWatchedRun(t, func(spec *apiv1.JobSpec) {
		spec.Recovery = &apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{ProgressPattern: "auto"}}
	})
	w.trainAt(60, 60)
	if w.trainAt(30, 60); w.countWarnings("") > 0 || w.protection().StepUs != 2e6 {
		t.Error(text(w.attempt()))
	}
}

func TestProtectionWarnsOnlyOfALastingFallOfTheStepRate(t *testing.T) {
	// Each job has made 100 steps a minute for an hour, after a faster warm-up.
	for _, c := range []struct {
		name     string
		warnings int
		play     func(*watchedRun)
	}{
		{"a fall", 1, func(w *watchedRun) { w.trainAt(70, 15) }},
		{"a slower restart, and another", 1, func(w *watchedRun) {
			for range 2 {
				w.restart()
				w.trainAt(70, 30)
			}
		}},
		{"a slow decline", 1, func(w *watchedRun) {
			for rate := uint64(100); rate > 30; rate -= 5 {
				w.trainAt(rate, 20)
			}
		}},
		{"a small fall", 0, func(w *watchedRun) { w.trainAt(80, 60) }},
		{"a passing fall", 0, func(w *watchedRun) {
			w.trainAt(20, 14)
			w.trainAt(100, 20)
		}},
		{"evaluations and saves", 0, func(w *watchedRun) {
			for range 20 {
				w.ms += hourS * 1000
				w.trainAt(100, 2)
			}
		}},
		{"a second training", 0, func(w *watchedRun) {
			w.step = 0
			w.trainAt(10, 60)
		}},
	} {
		w := startWatchedRun(t)
		w.trainAt(400, 20)
		w.trainAt(100, 60)
		c.play(w)
		if got := w.countWarnings("the step rate has fallen"); got != c.warnings {
			t.Errorf("%s: %d warnings, want %d", c.name, got, c.warnings)
		}
	}
}
