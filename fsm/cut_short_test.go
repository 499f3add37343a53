package fsm

import (
	"fmt"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	seen, unseen = apiv1.NoticeSight_NOTICE_SIGHT_SEEN, apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN
	unknownSight = apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN
	twoDaysS     = 2 * 86_400
)

func (s *scriptRun) drainWithin(seconds uint32) {
	s.must(member, &logv1.NoticeAttempt{JobId: s.job, Fence: s.fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_DRAIN, LeadS: seconds, Sentence: "drained"})
}

// endAt says that the script's own training has logged a step last. total is 0 if it has stated none.
func (s *scriptRun) endAt(step, total uint64) {
	s.tell(&apiv1.TrainingEnd{Step: min(step, total), TotalSteps: total, LoggedStep: step, StepId: BatchStep})
}

func (s *scriptRun) endScript(end *logv1.StepEnded, code uint32) *apiv1.Attempt {
	end.StepId, end.Exits = BatchStep, exits(0, 1, code, 0)
	s.tell(end)
	s.tell(&logv1.AttemptReaped{})
	return s.attempt()
}

func (s *scriptRun) exitHaving(sight apiv1.NoticeSight) *apiv1.Attempt {
	return s.endScript(&logv1.StepEnded{NoticeSight: sight}, 0)
}

// raised is an error that matches a rule. Errors of one rule are alike.
func (s *scriptRun) raised(rule string) *apiv1.ProgramError {
	kind := map[string]apiv1.ErrorKind{"SERVICE": apiv1.ErrorKind_ERROR_KIND_SERVICE, "SYSTEM": apiv1.ErrorKind_ERROR_KIND_UNCLEAR}[rule]
	if kind == 0 {
		kind = apiv1.ErrorKind_ERROR_KIND_SCRIPT
	}
	return &apiv1.ProgramError{Kind: kind, Name: rule, Text: rule, Location: "t.py:9", Fingerprint: uint64(len(rule)), Time: s.stamp()}
}

func (s *scriptRun) exitAfterError(rule string, code uint32) *apiv1.Attempt {
	return s.endScript(&logv1.StepEnded{FirstError: s.raised(rule)}, code)
}

func (s *scriptRun) raiseIn(step *apiv1.Step, rule string, code uint32) {
	s.tell(&logv1.StepEnded{StepId: step.Id, Exits: exits(0, 1, code, 0), FirstError: s.raised(rule)})
}

// outcome is the job's state, or HELD.
func (s *scriptRun) outcome() string {
	if s.isHeld() {
		return "HELD"
	}
	return s.status(s.job).State.String()[len("JOB_STATE_"):]
}

// scriptCase plays attempts of a script, and leaves the job with an outcome.
type scriptCase struct {
	play func(*scriptRun)
	want string
}

func expectOutcomes(t *testing.T, cases map[string]scriptCase, changes ...func(*apiv1.JobSpec)) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, level.FinishedRuns, append(changes, withPolicy(nil))...)
			if c.play(s); s.outcome() != c.want {
				t.Errorf("the job is %s, want %s:\n%s", s.outcome(), c.want, text(s.attempt()))
			}
		})
	}
}

func TestATrainingThatObeysANoticeIsRequeuedAndOneThatStopsEarlyCompletes(t *testing.T) {
	exitAt := func(withinS uint32, sight apiv1.NoticeSight, total uint64, saves ...uint64) func(*scriptRun) {
		return func(s *scriptRun) {
			s.drainWithin(withinS)
			s.ms += 1000
			s.save("/out", saves...)
			s.endAt(saves[len(saves)-1], total)
			s.exitHaving(sight)
		}
	}
	expectOutcomes(t, map[string]scriptCase{
		"it obeys":                             {exitAt(600, seen, 80, 16), "PENDING"},
		"it obeys a distant drain":             {exitAt(twoDaysS, seen, 80, 16), "PENDING"},
		"it states no total":                   {exitAt(600, seen, 0, 16), "PENDING"},
		"it obeys in a container":              {exitAt(600, unknownSight, 0, 16), "PENDING"},
		"it leaves when the end is near":       {exitAt(600, seen, 80, 20, 30, 40), "PENDING"},
		"it stops early, and has never looked": {exitAt(600, unseen, 80, 16), "COMPLETED"},
		"it has looked, gone on, and stops":    {exitAt(twoDaysS, seen, 80, 20, 30, 40), "COMPLETED"},
		"it goes on and stops in a container":  {exitAt(twoDaysS, unknownSight, 80, 20, 30, 40), "COMPLETED"},
		"it has looked, and reaches its total": {exitAt(600, seen, 80, 80), "COMPLETED"},
		"it does not train, in a container":    {func(s *scriptRun) { s.drainWithin(600); s.exitHaving(unknownSight) }, "COMPLETED"},
		"the log's interval hides what is left": {func(s *scriptRun) {
			s.drainWithin(600)
			s.tell(&apiv1.TrainingEnd{Step: 1000, TotalSteps: 1000, LoggedStep: 900, StepId: BatchStep})
			s.exitHaving(seen)
		}, "PENDING"},
		"a rank on another step has looked": {func(s *scriptRun) {
			step := s.srun("train")
			s.drainWithin(600)
			s.tell(&logv1.StepEnded{StepId: step.Id, Exits: exits(0, 1, 0, 0), NoticeSight: seen})
			s.exitHaving(unseen)
		}, "PENDING"},
		"it has submitted its successor": {func(s *scriptRun) {
			s.drainWithin(600)
			s.sbatchIn(s.job, "job", script)
			s.exitHaving(seen)
		}, "COMPLETED"},
		"its successor waits for it": {func(s *scriptRun) {
			s.drainWithin(600)
			s.sbatchIn(s.job, "job", script, afterAny(s.job))
			s.exitHaving(seen)
		}, "PENDING"},
	})
}

func withSignalBeforeLimit(spec *apiv1.JobSpec) {
	spec.TimeLimitS, spec.WarnSignal = 3600, &apiv1.WarnSignal{Signal: 15, LeadS: 300}
}

func (s *scriptRun) obeyLimitSignalAt(step, total uint64) {
	s.ms += 3300_000
	s.save("/out", step)
	s.endAt(step, total)
	s.exitScript(0)
}

func TestATrainingThatObeysASignalIsRequeued(t *testing.T) {
	signal := func(s *scriptRun, step *uint32) {
		s.must(alice, &logv1.CancelJobs{JobIds: []uint32{s.job}, Signal: 10, Step: step})
	}
	expectOutcomes(t, map[string]scriptCase{
		"before its limit":     {func(s *scriptRun) { s.obeyLimitSignalAt(16, 80) }, "PENDING"},
		"it states no total":   {func(s *scriptRun) { s.obeyLimitSignalAt(16, 0) }, "PENDING"},
		"it reaches its total": {func(s *scriptRun) { s.obeyLimitSignalAt(80, 80) }, "COMPLETED"},
		"it gets no further":   {func(s *scriptRun) { s.obeyLimitSignalAt(16, 80); s.begin(); s.obeyLimitSignalAt(16, 80) }, "TIMEOUT"},
		"it gets further":      {func(s *scriptRun) { s.obeyLimitSignalAt(16, 80); s.begin(); s.obeyLimitSignalAt(32, 80) }, "PENDING"},
		"it stops early":       {func(s *scriptRun) { s.save("/out", 16); s.endAt(16, 80); s.exitScript(0) }, "COMPLETED"},
		"only an upload ran by then": {func(s *scriptRun) {
			s.train("train", 0, "/out", 16)
			s.ms += 3300_000
			s.exitScript(0)
		}, "COMPLETED"},
		"of scancel": {func(s *scriptRun) { signal(s, nil); s.save("/out", 16); s.exitScript(0) }, "PENDING"},
		"of scancel, to save and go on": {func(s *scriptRun) {
			signal(s, nil)
			s.save("/out", 16, 20, 30)
			s.exitScript(0)
		}, "COMPLETED"},
		"of scancel, for its server": {func(s *scriptRun) {
			server := s.srun("serve")
			step := s.srun("train /out")
			signal(s, &server.Id)
			s.exit(server, 0)
			s.save("/out", 16)
			s.exit(step, 0)
			s.exitScript(0)
		}, "COMPLETED"},
	}, withSignalBeforeLimit)
}

func TestPlainJobsAndEarlierLevelsKeepSlurmsExitRules(t *testing.T) {
	plain := func(spec *apiv1.JobSpec) { spec.Recovery, spec.Requeue = nil, true }
	for name, play := range map[string]func(*scriptRun){
		"a notice": func(s *scriptRun) { s.drainWithin(600); s.save("/out", 16); s.exitScript(0) },
		"a signal": func(s *scriptRun) { s.ms += 3300_000; s.save("/out", 16); s.exitScript(0) },
		"an error": func(s *scriptRun) { s.save("/out", 16); s.exitAfterError("BUG", 0) },
	} {
		for _, c := range []struct {
			s    *scriptRun
			want string
		}{
			{startScript(t, level.FinishedRuns, withSignalBeforeLimit), "PENDING"},
			{startScript(t, level.FinishedRuns, withSignalBeforeLimit, plain), "COMPLETED"},
			{startScript(t, level.FinishedRuns, withSignalBeforeLimit, withPolicy(&apiv1.Policy{Observes: true})), "COMPLETED"},
			{startScript(t, level.FinishedRuns-1, withSignalBeforeLimit), "COMPLETED"},
		} {
			if play(c.s); c.s.outcome() != c.want {
				t.Errorf("after %s the job is %s, want %s:\n%s", name, c.s.outcome(), c.want, text(c.s.m.s.Job(c.s.job).Spec))
			}
		}
	}
}

func TestAnUncaughtErrorOfTheLastTrainingIsACrash(t *testing.T) {
	crashAt := func(s *scriptRun, step, total uint64) {
		s.save("/out", step/10*10)
		s.endAt(step, total)
		s.exitAfterError("BUG", 0)
	}
	thenRaise := func(step, total uint64, rule string) func(*scriptRun) {
		return func(s *scriptRun) { crashAt(s, step, total); s.begin(); s.exitAfterError(rule, 0) }
	}
	thenCrashAtStart := func(line string) func(*scriptRun) {
		return func(s *scriptRun) {
			s.train("python t.py --name pre", 0, "/out", 20)
			s.raiseIn(s.srun(line), "EXCEPTION", 1)
			s.exitScript(0)
		}
	}
	crashBefore := func(line string) func(*scriptRun) {
		return func(s *scriptRun) {
			first := s.srun(firstStage)
			s.logSteps(14)
			s.exit(first, 1)
			s.train(line, 0, "/out", 20)
			s.exitScript(0)
		}
	}
	expectOutcomes(t, map[string]scriptCase{
		"behind tee":                  {func(s *scriptRun) { crashAt(s, 25, 40) }, "PENDING"},
		"without a total":             {func(s *scriptRun) { crashAt(s, 25, 0) }, "PENDING"},
		"again, just after a save":    {thenRaise(20, 40, "BUG"), "PENDING"},
		"then in loading":             {thenRaise(25, 0, "EXCEPTION"), "PENDING"},
		"before the first step":       {func(s *scriptRun) { s.exitAfterError("MISSING_PROGRAM", 0) }, "PENDING"},
		"after the total":             {func(s *scriptRun) { crashAt(s, 40, 40) }, "COMPLETED"},
		"again, with nothing to do":   {thenRaise(40, 0, "BUG"), "COMPLETED"},
		"a probe, with nothing to do": {thenRaise(40, 0, "EXCEPTION"), "COMPLETED"},
		"in srun bash -c": {func(s *scriptRun) {
			step := s.srun("bash -c train|tee")
			s.save("/out", 20)
			s.raiseIn(step, "BUG", 0)
			s.exitAfterError("BUG", 0)
		}, "PENDING"},
		"at the start of an srun behind tee": {func(s *scriptRun) {
			e := s.raised("EXCEPTION")
			e.EndsOutput = true
			s.tell(&logv1.StepEnded{StepId: s.srun("train").Id, Exits: exits(0, 1, 1, 0), FirstError: e})
			s.exitScript(0)
		}, "PENDING"},
		"after its first line": {func(s *scriptRun) {
			step := s.srun("train")
			s.tell(&apiv1.TrainingEnd{Step: 1, TotalSteps: 80, LoggedStep: 1, StepId: step.Id})
			s.raiseIn(step, "EXCEPTION", 1)
			s.exitScript(0)
		}, "PENDING"},
		"of a probe that another srun follows": {func(s *scriptRun) {
			s.raiseIn(s.srun("probe"), "EXCEPTION", 1)
			s.exit(s.srun("convert"), 0)
			s.exitScript(0)
		}, "COMPLETED"},
		"of a later stage, at its start": {thenCrashAtStart("python t.py --name sft"), "PENDING"},
		"of another program":             {thenCrashAtStart("python plot.py"), "COMPLETED"},
		"of a probe of the program": {func(s *scriptRun) {
			s.raiseIn(s.srun("python t.py --batch 64"), "GPU_MEMORY", 1)
			s.train("python t.py --batch 32", 0, "/out", 20)
			s.exitScript(0)
		}, "COMPLETED"},
		"of a stage whose saves are not known": {crashBefore(secondStage), "PENDING"},
		"that a retry makes up for":            {crashBefore(firstStage + " --batch 8"), "COMPLETED"},
		"of a plot after the srun":             {func(s *scriptRun) { s.train("train", 0, "/out", 20); s.exitAfterError("BUG", 0) }, "COMPLETED"},
		"of an upload that may fail": {func(s *scriptRun) {
			s.save("/out", 20)
			s.endAt(20, 0)
			s.raiseIn(s.srun("upload"), "SERVICE", 1)
			s.exitAfterError("SERVICE", 0)
		}, "COMPLETED"},
	})
}

func TestAJobDoesNotCompleteOnABadEnd(t *testing.T) {
	endInNaN := func(s *scriptRun, lines uint32) {
		s.tell(&apiv1.TrainingEnd{Step: 40, TotalSteps: 40, LoggedStep: 40, NanLines: lines, StepId: BatchStep})
		s.exitScript(0)
	}
	endTorn := func(s *scriptRun) {
		s.saveAs("/out/step-40", 40, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
		s.exitScript(0)
	}
	thenRestart := func(play func(*scriptRun)) func(*scriptRun) {
		return func(s *scriptRun) {
			s.logSteps(1, 2)
			s.divergeAfter(37)
			s.failAndBegin()
			play(s)
			s.exitScript(0)
		}
	}
	divergeTwice := func(line string, others ...string) func(*scriptRun) {
		return func(s *scriptRun) {
			for i, other := range others {
				s.train(other, 0, fmt.Sprint("/out/", i), 40)
			}
			s.srun(line)
			s.divergeAfter(25)
			s.failAndBegin()
			step := s.srun(line)
			s.divergeAfter(25)
			s.exit(step, 137)
			s.train("t.py --name last", 0, "/out/last", 40)
			s.exitScript(0)
		}
	}
	expectOutcomes(t, map[string]scriptCase{
		"its log ends in NaN":            {func(s *scriptRun) { endInNaN(s, 10) }, "PENDING"},
		"its last step overflows":        {func(s *scriptRun) { endInNaN(s, 1) }, "COMPLETED"},
		"only a mean in its log is NaN":  {func(s *scriptRun) { s.saveWeights(finiteWeights, 40); endInNaN(s, 10) }, "COMPLETED"},
		"a restart repeats no step":      {thenRestart(func(*scriptRun) {}), "HELD"},
		"a restart repeats the steps":    {thenRestart(func(s *scriptRun) { s.logSteps(31, 32) }), "COMPLETED"},
		"a person releases that restart": {thenRestart(func(s *scriptRun) { s.exitScript(0); s.releaseAndBegin() }), "COMPLETED"},
		"its last save is torn":          {func(s *scriptRun) { s.save("/out", 30); endTorn(s) }, "PENDING"},
		"every save looks torn":          {endTorn, "COMPLETED"},
		"its last save is always so":     {func(s *scriptRun) { s.save("/out", 30); endTorn(s); s.begin(); endTorn(s) }, "COMPLETED"},
		"a stage always diverges":        {divergeTwice("t.py --name pretrain"), "PENDING"},
		"a trial always diverges":        {divergeTwice("t.py --name mid", "t.py --name low"), "COMPLETED"},
	})
}

// repeat plays attempts until the job has ended or is held. It returns that, with the number of attempts unless the job has
// waited for the end of an outage.
func (s *scriptRun) repeat(play func(s *scriptRun, isFirst bool)) string {
	hasPaused, stepBack := false, ""
	for attempt := 1; attempt < 20; attempt++ {
		if play(s, attempt == 1); len(s.listSkipped()) > 0 {
			stepBack = ", with a step back"
		}
		switch {
		case s.outcome() != "PENDING" && hasPaused:
			return "OUTAGE, then " + s.outcome() + stepBack
		case s.outcome() != "PENDING":
			return fmt.Sprint(s.outcome(), " ", attempt)
		case s.status(s.job).Streak.GetPauses() > 0:
			hasPaused = true
			s.ms += 3 * 3_600_000
		}
		s.begin()
	}
	return "RESTARTS"
}

// playTrainings runs each command with a directory of its own. The last one saves step 20 and then always crashes.
func playTrainings(scriptCode uint32, lines ...string) func(*scriptRun, bool) {
	return func(s *scriptRun, isFirst bool) {
		for i, line := range lines {
			step, isLast := s.srun(line), i == len(lines)-1
			if isFirst {
				s.save(fmt.Sprint("/out/", i), 10, 20)
			}
			if !isLast {
				s.exit(step, 0)
				continue
			}
			s.logSteps(25)
			s.raiseIn(step, "GPU_MEMORY", 1)
		}
		s.exitScript(scriptCode)
	}
}

func TestAFailureByDesignEndsAsWithRequeueAndARepeatedCrashIsHeld(t *testing.T) {
	const low, mid, high = "t.py --name low", "t.py --name mid", "t.py --name high"
	// afterSave trains to step 20 once, and then ends every attempt alike.
	afterSave := func(total uint64, end func(*scriptRun)) func(*scriptRun, bool) {
		return func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.save("/out", 20)
				s.endAt(20, total)
			}
			end(s)
		}
	}
	raising := func(rule string) func(*scriptRun) { return func(s *scriptRun) { s.exitAfterError(rule, 1) } }
	silently := func(s *scriptRun) { s.exitScript(1) }
	savesNothing := func(spec *apiv1.JobSpec) { spec.Checkpoint = nil }
	for name, c := range map[string]struct {
		play   func(s *scriptRun, isFirst bool)
		change func(*apiv1.JobSpec)
		want   string
	}{
		"a trial":                      {play: playTrainings(0, low, mid, high), want: "COMPLETED 2"},
		"a trial that all name":        {play: playTrainings(0, low+" --plot high", mid+" --plot high", high+" --plot high"), want: "COMPLETED 2"},
		"one of two learning rates":    {play: playTrainings(0, "t.py --lr 1e-3", "t.py --lr 3e-3"), want: "COMPLETED 2"},
		"a trial that ends its script": {play: playTrainings(1, low, mid, high), want: "FAILED 2"},
		"a trial or a stage":           {play: playTrainings(0, low, high), want: "FAILED 5"},
		"the only training":            {play: playTrainings(0, high), want: "HELD 5"},
		"a numbered stage":             {play: playTrainings(0, "t.py stage1.yaml", "t.py stage2.yaml", "t.py stage3.yaml"), want: "HELD 5"},
		"a stage with a base":          {play: playTrainings(0, "t.py --out a", "t.py --out b --from a/last", "t.py --out c --from b/last"), want: "HELD 5"},
		"a slice of one run": {want: "HELD 5", play: func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.train("t.py --until 10", 0, "/out", 10)
				s.train("t.py --until 20", 0, "/out", 20)
			}
			step := s.srun("t.py --until 30")
			s.logSteps(25)
			s.raiseIn(step, "BUG", 1)
			s.exitScript(0)
		}},
		"a last trial without srun": {want: "COMPLETED 2", play: func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.save("/out/low", 30, 40)
				s.save("/out/mid", 30, 40)
				s.save("/out/high", 20)
			}
			s.endAt(25, 40)
			s.exitAfterError("GPU_MEMORY", 0)
		}},
		"a gate after srun": {want: "FAILED 2", play: func(s *scriptRun, isFirst bool) {
			step := s.srun("train")
			if isFirst {
				s.save("/out", 20)
			}
			s.exit(step, 0)
			s.exit(s.srun("gate"), 1)
			s.exitScript(1)
		}},
		"a gate after an older log": {want: "FAILED 2", play: func(s *scriptRun, isFirst bool) {
			s.logSteps(39)
			if isFirst {
				s.save("/out", 20)
				s.endAt(20, 20)
			} else {
				s.endAt(39, 0)
			}
			silently(s)
		}},
		"a gate after unknown saves": {change: savesNothing, want: "FAILED 3", play: func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.endAt(40, 0)
			}
			silently(s)
		}},
		"a gate after an unknown log": {want: "OUTAGE, then FAILED", play: func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.save("/out", 10, 20)
			}
			silently(s)
		}},
		"a silent crash between saves": {want: "OUTAGE, then HELD, with a step back", play: func(s *scriptRun, isFirst bool) {
			if isFirst {
				s.save("/out", 10, 20)
				s.endAt(25, 0)
			}
			silently(s)
		}},
		"a gate after the total":            {play: afterSave(20, silently), want: "FAILED 2"},
		"an assertion after it":             {play: afterSave(20, raising("EXCEPTION")), want: "FAILED 2"},
		"an upload in an outage":            {play: afterSave(20, raising("SERVICE")), want: "OUTAGE, then HELD"},
		"a gate after an early stop":        {play: afterSave(40, silently), want: "OUTAGE, then FAILED"},
		"a file that is away":               {play: afterSave(40, raising("MISSING_FILE")), want: "OUTAGE, then HELD"},
		"a KeyError after a save":           {play: afterSave(40, raising("BUG")), want: "HELD 5"},
		"any exception after a save":        {play: afterSave(40, raising("EXCEPTION")), want: "HELD 5"},
		"a gate of its own":                 {play: func(s *scriptRun, _ bool) { silently(s) }, change: savesNothing, want: "FAILED 4"},
		"a script with a typo":              {play: func(s *scriptRun, _ bool) { s.exitAfterError("USAGE", 1) }, change: savesNothing, want: "HELD 2"},
		"a gate that raises":                {play: func(s *scriptRun, _ bool) { s.exitAfterError("EXCEPTION", 1) }, change: savesNothing, want: "FAILED 2"},
		"an assertion without a total":      {play: afterSave(0, raising("AssertionError")), want: "FAILED 2"},
		"another error without a total":     {play: afterSave(0, raising("SYSTEM")), want: "OUTAGE, then HELD"},
		"a gate without a total":            {play: afterSave(0, silently), want: "FAILED 2"},
		"a kill at a save and at each load": {play: afterSave(0, func(s *scriptRun) { s.exitScript(137) }), want: "OUTAGE, then HELD"},
		"a training that never starts":      {play: func(s *scriptRun, _ bool) { silently(s) }, want: "HELD 4"},
		"an owner who wants the hold": {
			play: func(s *scriptRun, _ bool) { silently(s) }, want: "HELD 2",
			change: func(spec *apiv1.JobSpec) { spec.Checkpoint, spec.Recovery.StalledTries = nil, 1 },
		},
		"an element of an array": {play: playTrainings(1, high), change: func(spec *apiv1.JobSpec) { spec.Array = "1" }, want: "FAILED 5"},
	} {
		t.Run(name, func(t *testing.T) {
			changes := []func(*apiv1.JobSpec){withPolicy(nil)}
			if c.change != nil {
				changes = append(changes, c.change)
			}
			s := startScript(t, level.IntendedFailures, changes...)
			if got := s.repeat(c.play); got != c.want {
				t.Errorf("got %s, want %s:\n%s", got, c.want, text(s.attempt()))
			}
		})
	}
}

func TestTheScriptsLoopShowsATrialBeforeAnyOtherHasRun(t *testing.T) {
	const sweep = "#!/bin/bash\nset -e\nfor lr in 1e-3 3e-4; do srun t.py --lr $lr; done\n"
	const stages = "#!/bin/bash\nset -e\nfor stage in pretrain sft; do srun t.py $stage; done\n"
	const threeTrials = "#!/bin/bash\nfor name in low mid high; do python t.py $name | tee log; done\n"
	crashWithoutSrun := func(code uint32, dirs ...string) func(*scriptRun, bool) {
		return func(s *scriptRun, isFirst bool) {
			for i, dir := range dirs {
				if isFirst {
					s.save(dir, 10, uint64(30-10*i))
				}
			}
			s.logSteps(35)
			s.endAt(35, 40)
			s.exitAfterError("GPU_MEMORY", code)
		}
	}
	crashFirst := func(line, dir string) func(*scriptRun, bool) {
		return func(s *scriptRun, isFirst bool) {
			step := s.srun(line)
			if isFirst {
				s.save(dir, 10, 20)
			}
			s.logSteps(25)
			s.raiseIn(step, "GPU_MEMORY", 1)
			s.exitScript(1)
		}
	}
	for name, c := range map[string]struct {
		text string
		play func(*scriptRun, bool)
		want string
	}{
		"the first trial":                       {sweep, crashFirst("t.py --lr 1e-3", "/out/lr1e-3"), "FAILED 2"},
		"values in an array":                    {"#!/bin/bash\nLRS=(1e-3 '3e-4')\nfor lr in \"${LRS[@]}\"; do srun t.py --lr $lr; done\n", crashFirst("t.py --lr 1e-3", "/out/lr1e-3"), "FAILED 2"},
		"values in a variable":                  {"#!/bin/bash\nLRS=\"1e-3 3e-4\"\nfor lr in $LRS; do srun t.py --lr $lr; done\n", crashFirst("t.py --lr 1e-3", "/out/lr1e-3"), "FAILED 2"},
		"a training outside the loop":           {sweep, crashFirst("t.py --lr 5", "/out/lr5"), "HELD 5"},
		"slices in one directory":               {sweep, crashFirst("t.py --lr 1e-3", "/out"), "HELD 5"},
		"a loop over stages":                    {stages, crashFirst("t.py pretrain", "/out/pretrain"), "HELD 5"},
		"the first trial, without srun":         {sweep, crashWithoutSrun(1, "/out/lr1e-3"), "FAILED 5"},
		"a hidden crash of the second of three": {threeTrials, crashWithoutSrun(0, "/out/low", "/out/mid"), "COMPLETED 2"},
		"a hidden crash of the first of three":  {threeTrials, crashWithoutSrun(0, "/out/low"), "FAILED 5"},
		"a hidden crash outside the loop":       {threeTrials, crashWithoutSrun(0, "/out/pre", "/out/post"), "HELD 5"},
		"a gate after a trial that diverges": {text: sweep, want: "FAILED 3", play: func(s *scriptRun, isFirst bool) {
			step := s.srun("t.py --lr 1e-3")
			s.divergeAfter(25)
			if isFirst {
				s.exitScript(137)
				return
			}
			s.exit(step, 137)
			s.exit(s.srun("t.py --lr 3e-4"), 0)
			s.exitScript(1)
		}},
	} {
		if got := startText(t, c.text).repeat(c.play); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestALaterStageThatCrashesAtItsStartIsACrashWithoutSrunToo(t *testing.T) {
	for lastLine, want := range map[string]string{
		"python t.py --out sft \\\n --init pre | tee log": "PENDING",
		"python t.py --plot \\\n --init pre || true":      "COMPLETED",
		"else\npython t.py --resume | tee log":            "COMPLETED",
		"cp t.py backup":                                  "COMPLETED",
		"python plot.py | tee log":                        "COMPLETED",
	} {
		s := startText(t, "#!/bin/bash\npython t.py --out pre | tee log\n"+lastLine+"\n")
		s.save("/out", 40)
		s.endAt(40, 40)
		e := s.raised("EXCEPTION")
		e.EndsOutput = true
		if s.endScript(&logv1.StepEnded{FirstError: e}, 0); s.outcome() != want {
			t.Errorf("after %q the job is %s, want %s", lastLine, s.outcome(), want)
		}
	}
}
