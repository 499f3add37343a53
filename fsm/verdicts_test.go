package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/judge"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// judgedRun plays a script whose trainings the leader judges. A process is written as "DIRECTORY FIRST-LAST[/TOTAL] END", and
// saves at every tenth step. The directory "-" is one that Muster does not see. One with the steps "0-0" shows none.
type judgedRun struct {
	*scriptRun
	usesSrun bool
	// hidesSteps is set if no log is recognised, and followsError while the output has an error that no steps have followed.
	hidesSteps, followsError bool
	processes                uint32
	// samplesPerStep is set if saves are numbered by samples.
	samplesPerStep uint64
	// pauseMs precedes and follows the steps of each process.
	pauseMs int64
}

func startJudged(t *testing.T, relation apiv1.Trainings, usesSrun bool, changes ...func(*apiv1.JobSpec)) *judgedRun {
	declare := func(spec *apiv1.JobSpec) { spec.Recovery.Trainings = relation }
	return &judgedRun{scriptRun: startScript(t, level.Verdicts, append(changes, declare)...), usesSrun: usesSrun, pauseMs: 10_000}
}

var processExits = map[string]*apiv1.TaskExit{"ok": {}, "killed": {Signal: 9}, "crashed": {Code: 1}, "unknown": nil}

func (s *judgedRun) play(process string) {
	var directory, steps, end string
	var first, last, total uint64
	_, _ = fmt.Sscan(process, &directory, &steps, &end)
	_, _ = fmt.Sscanf(steps, "%d-%d/%d", &first, &last, &total) // The total may be missing.
	step := &apiv1.Step{Id: BatchStep}
	if s.usesSrun { // A pipe hides the exit code from it.
		step = s.srun("bash -c train|tee")
	}
	s.ms += s.pauseMs
	s.processes++
	p := &apiv1.TrainingProcess{Id: uint64(s.processes), Pid: s.processes, StepId: step.Id, StartTime: s.stamp(), FirstStep: first}
	if s.hidesSteps {
		p.FirstStep = 0
	} else if last > 0 {
		p.FollowsError, s.followsError = s.followsError, false
		s.logSteps(first)
		p.Reached = &apiv1.TrainingEnd{Step: last, LoggedStep: last, TotalSteps: total}
	}
	for saved := (first + 9) / 10 * 10; saved <= last && directory != "-"; saved += 10 {
		s.save("/out/"+directory, saved*cmp.Or(s.samplesPerStep, 1))
		p.Directory = checkpoint.HashDirectory("/out/" + directory + "/any")
	}
	s.ms += s.pauseMs
	p.LastSignTime, p.EndTime, p.Exit = s.stamp(), s.stamp(), processExits[end]
	if end == "runs" {
		p.EndTime = nil
	}
	s.followsError = s.followsError || end == "crashed"
	if isShown := p.Reached != nil || p.Directory != 0 || p.Exit.GetCode()+p.Exit.GetSignal() != 0; isShown {
		s.tell(p)
	}
	if s.usesSrun && end != "runs" {
		s.exit(step, 0)
	}
}

// judge does what the leader does, and reports whether there was a verdict.
func (s *judgedRun) judge() bool {
	verdict := judge.Attempt(s.check(), s.attempt())
	if verdict != nil {
		s.must(member, verdict)
	}
	return verdict != nil
}

// playAttempt takes processes and other events, separated by commas. The script exits with 0, unless one of them says otherwise.
func (s *judgedRun) playAttempt(processes string) {
	end := &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0)}
	s.followsError = false
	for process := range strings.SplitSeq(processes, ", ") {
		switch process {
		case "":
		case "idle": // The program finds nothing left to train.
			s.play("- 0-0 ok")
		case "error":
			end.FirstError = s.raised("BUG")
			end.FirstError.EndsOutput = true
		case "a printed error":
			end.FirstError, s.followsError = s.raised("PROBE"), true
		case "a copy of 20", "a copy of 40":
			step, _ := strconv.ParseUint(strings.TrimPrefix(process, "a copy of "), 10, 64)
			s.save("/out/copy", step)
		case "steps": // No process is known for them.
			s.logSteps(1)
		case "exit 1":
			end.Exits = exits(0, 1, 1, 0)
		case "node dies":
			s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: records.ClassHardware})
		default:
			s.play(process)
			if !s.followsError { // A node dismisses an error that steps have followed.
				end.FirstError = nil
			}
		}
	}
	s.tell(end)
	if s.attempt().AwaitsVerdict {
		s.judge()
	}
	if s.tell(&logv1.AttemptReaped{}); s.attempt().AwaitsVerdict {
		s.judge()
	}
}

// expect plays attempts, each written as "PROCESSES: OUTCOME [SKIPPED SAVES]".
func (s *judgedRun) expect(name string, attempts []string) {
	s.t.Helper()
	for i, attempt := range attempts {
		if i > 0 {
			s.beginAfterMoves()
		}
		processes, want, _ := strings.Cut(attempt, ": ")
		s.playAttempt(processes)
		if got := strings.Join(append([]string{s.outcome()}, s.listSkipped()...), " "); got != want {
			s.t.Errorf("%s, with srun %v: after %q the job is %s: %s", name, s.usesSrun, attempt, got, s.status(s.job).Sentence)
			return
		}
	}
}

func expectVerdicts(t *testing.T, relation apiv1.Trainings, cases map[string][]string) {
	t.Parallel()
	for name, attempts := range cases {
		for _, usesSrun := range []bool{false, true} {
			startJudged(t, relation, usesSrun).expect(name, attempts)
		}
	}
}

func TestAJobCompletesOnlyIfItsTrainingHasEndedWell(t *testing.T) {
	expectVerdicts(t, apiv1.Trainings_TRAININGS_STAGES, map[string][]string{
		"undisturbed":                       {"a 1-40 ok: COMPLETED"},
		"it stops early":                    {"a 1-25/40 ok: COMPLETED"},
		"killed behind a pipe":              {"a 1-25 killed: PENDING", "a 21-40 ok: COMPLETED"},
		"killed right after a save":         {"a 1-20 killed: PENDING", "a 21-40 ok: COMPLETED"},
		"a crash after its total is saved":  {"a 1-40/40 crashed: COMPLETED"},
		"a crash after its last save":       {"a 1-40 crashed: PENDING", "idle: COMPLETED"},
		"a retry":                           {"a 1-25 crashed, a 21-40 ok: COMPLETED"},
		"a retry in a new directory":        {"a 1-25/40 crashed, b 21-40/40 ok: COMPLETED"},
		"a retry with unseen saves":         {"- 1-25 crashed, - 21-40 ok: COMPLETED"},
		"a retry before the first save":     {"a 1-3 crashed, a 1-40 ok: PENDING", "idle: COMPLETED"},
		"a new directory at each start":     {"a 1-25 killed: PENDING", "b 1-15, node dies: PENDING", "c 11-40 ok: COMPLETED"},
		"an unknown exit at its total":      {"- 1-40/40 unknown: COMPLETED"},
		"an unknown exit without a total":   {"a 1-25 unknown: COMPLETED"},
		"an unknown exit before its total":  {"a 1-25/40 unknown: PENDING", "a 21-40/40 unknown: COMPLETED"},
		"it then crashes while it loads":    {"a 1-20 killed: PENDING", "error: PENDING", "error: PENDING", "a 21-40 ok: COMPLETED"},
		"a probe's error, and then nothing": {"a 1-25 killed: PENDING", "a printed error: PENDING", "a printed error: HELD"},
		"a marker then skips it":            {"a 1-25 killed: PENDING", ": HELD"},
		"a marker after no save at all":     {"a 1-3 killed: PENDING", ": HELD"},
		"only a crash shows the process":    {"steps, - 0-0 killed: PENDING", "error: PENDING"},
		"a crash before any training":       {"error: PENDING", "error: HELD"},
		"a probe that always fails":         {"- 0-0 crashed, a 1-40 ok: PENDING", "- 0-0 crashed: COMPLETED"},
		"a probe that fails once":           {"- 0-0 crashed, a 1-40 ok: PENDING", ": COMPLETED"},
		"killed before it shows a step":     {"- 0-0 killed: PENDING", "a 1-40 ok: COMPLETED"},
		"a plot that always fails after it": {"a 1-40/40 ok, error: PENDING", "error: COMPLETED"},
	})
}

func TestNoSaveThatFollowsAnUnrepairedCrashIsUsed(t *testing.T) {
	const stale = " b/step-10 b/step-20"
	expectVerdicts(t, apiv1.Trainings_TRAININGS_STAGES, map[string][]string{
		"undisturbed":             {"a 1-40 ok, b 1-20 ok: COMPLETED"},
		"the first stage crashes": {"a 1-25 crashed, b 1-20 ok: PENDING" + stale, "a 21-40 ok, b 1-20 ok: COMPLETED"},
		"the last stage crashes":  {"a 1-40 ok, b 1-15 crashed: PENDING", "b 11-20 ok: COMPLETED"},
		"a retry repairs it":      {"a 1-25 crashed, a 21-40 ok, b 1-20 ok: COMPLETED"},
		"it crashes before its first save": {
			"a 1-3 crashed, b 1-20 ok: PENDING", "a 1-40 ok: PENDING" + stale, "b 1-20 ok: COMPLETED",
		},
		"the next stage resumes further on": {"- 21-24/80 crashed, b 37-40/80 ok: PENDING"},
		"a probe always crashes, and saves nothing": {
			"- 1-3 crashed, - 1-5 ok, b 1-20 ok: PENDING", "- 1-3 crashed, - 1-5 ok: HELD",
		},
		"a smoke test is always killed": {"- 1-3 killed, b 1-20 ok: PENDING", "- 1-3 killed, idle: HELD"},
		"its saves are not found": {
			"- 1-25 crashed, b 1-20 ok: PENDING", "- 21-40 ok: PENDING" + stale,
		},
		"it has uploaded its saves": {
			"- 1-24/40 killed, b 1-20/20 ok: PENDING", "a 21-40/40 ok: PENDING" + stale, "idle: HELD" + stale,
		},
		"it crashes before its first step": {
			"- 0-0 crashed, b 1-20 ok: PENDING", "a 1-40 ok: PENDING" + stale, "b 1-20 ok: COMPLETED",
		},
		"the last stage crashes at its start": {"a 1-40/40 ok, - 0-0 crashed: PENDING", "b 1-20 ok: COMPLETED"},
		"a probe fails, and then a node":      {"- 0-0 crashed, a 1-40 ok, node dies: PENDING", "b 1-20 ok: COMPLETED"},
		"the next stage counts on": {
			"a 1-25/40 crashed, b 21-30/60 ok: PENDING b/step-30", "a 21-40/40 ok, b 41-60/60 ok: COMPLETED b/step-30",
		},
		"two stages follow": {
			"a 1-25 crashed, b 1-20 ok, c 1-10 ok: PENDING" + stale + " c/step-10", "a 21-40 ok, b 1-20 ok, c 1-10 ok: COMPLETED",
		},
		"the stale stage only repeats its last save": {
			"a 1-25 crashed, copy 1-20 ok: PENDING copy/step-10 copy/step-20", "a 21-40 ok, a copy of 20: HELD copy/step-10 copy/step-20",
		},
		"a copy is not made again":         {"a 1-25 crashed, a copy of 20, b 1-20 ok: PENDING" + stale, "a 21-40 ok, b 1-20 ok: HELD"},
		"a copy is made again":             {"a 1-25 crashed, a copy of 20: PENDING", "a 21-40 ok, a copy of 40: COMPLETED"},
		"a copy records a crash":           {"a 1-25 crashed, a copy of 20, exit 1: PENDING", "a 21-40 ok: COMPLETED"},
		"a marker skips the stale stage":   {"a 1-25 crashed, b 1-20 ok: PENDING" + stale, "a 21-40 ok: HELD" + stale},
		"the stale stage loads its backup": {"a 1-25 crashed, b 1-20 ok: PENDING" + stale, "a 21-40 ok, b 11-20 ok: HELD" + stale},
		"a node dies after an early retry": {"a 1-3 crashed, a 1-40 ok, node dies: PENDING", "b 1-20 ok: COMPLETED"},
	})
}

func TestATrialThatKeepsFailingIsGivenUp(t *testing.T) {
	expectVerdicts(t, apiv1.Trainings_TRAININGS_INDEPENDENT, map[string][]string{
		"it crashes once":   {"a 1-25 crashed, b 1-20 ok: PENDING", "a 21-40 ok: COMPLETED"},
		"it always does":    {"a 1-25 crashed, b 1-20 ok: PENDING", "a 21-25 crashed: PENDING", "a 21-25 crashed: COMPLETED"},
		"a marker skips it": {"a 1-25 crashed, b 1-20 ok: PENDING", ": HELD"},
		"an early retry, beside another's crashes": {
			"a 1-25 crashed, b 1-3 killed, b 1-20 ok: PENDING", "a 21-25 crashed: PENDING", "a 21-25 crashed: COMPLETED",
		},
		"it cannot load its save, and the one before is another's": {
			"a 1-15 killed, b 1-40 ok: PENDING", "a 11-25 killed: PENDING", "error: PENDING", "error: COMPLETED",
		},
		"the one that crashes next may be another": {
			"a 1-25 crashed: PENDING", "a 21-25 crashed: PENDING", "c 1-15 crashed: PENDING",
		},
		"a marker skips its last try": {"a 1-25 crashed, b 1-20 ok: PENDING", "a 21-25 crashed: PENDING", ": HELD"},
		"at its start":                {"- 0-0 killed, b 1-20 ok: PENDING", "a 1-40 ok: COMPLETED"},
		"it gets further":             {"a 1-15 killed: PENDING", "a 11-25 killed: PENDING", "a 21-35 killed: PENDING", "a 31-40 ok: COMPLETED"},
	})
}

func TestAKilledProcessCostsARestartAlsoIfNothingIsKnownToTrain(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false, func(spec *apiv1.JobSpec) { spec.Checkpoint = nil })
	s.expect("no directory", []string{"- 0-0 killed: PENDING", "- 0-0 killed: COMPLETED"})
}

func TestTheExitOfATaskOutweighsAnErrorInTheScriptsOutput(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{"train": "COMPLETED", "hostname": "PENDING"} {
		s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, true)
		step, start := s.srun("train"), s.stamp()
		s.save("/out/a", 40)
		s.tell(&apiv1.TrainingProcess{
			Id: 1, Pid: 1, StepId: step.Id, IsTask: true, StartTime: start, EndTime: s.stamp(), Exit: processExits["killed"],
			Reached: &apiv1.TrainingEnd{Step: 40, LoggedStep: 40},
		})
		s.exit(step, 137)
		s.playAttempt("")
		s.beginAfterMoves()
		s.exit(s.srun(command), 0)
		s.expect(command, []string{"a printed error: " + want})
	}
}

func TestAScriptThatHasGoneOnMayHaveMarkedACrashedTrainingAsDone(t *testing.T) {
	t.Parallel()
	for _, attempts := range [][]string{{"- 1-23 killed: PENDING", ": HELD"}, {"- 1-23 killed, exit 1: PENDING", "idle: COMPLETED"}} {
		startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false, func(spec *apiv1.JobSpec) { spec.Checkpoint = nil }).expect("unseen saves", attempts)
	}
}

func TestALogThatShowsAShortStopOutweighsOneThatRoundsUp(t *testing.T) {
	t.Parallel()
	for _, steps := range [][]uint64{{40, 32}, {32, 40}} {
		s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
		start := s.stamp()
		s.ms += 10_000
		for i, step := range steps {
			reached := &apiv1.TrainingEnd{Step: step, LoggedStep: 32, TotalSteps: 40}
			s.tell(&apiv1.TrainingProcess{Id: uint64(i + 1), Pid: 1, StepId: BatchStep, StartTime: start, EndTime: s.stamp(), Reached: reached})
		}
		s.expect("an unknown exit", []string{": PENDING"})
	}
}

func TestADivergenceCostsNoSaveOfALaterProcessThatMayBeAnotherTrial(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_INDEPENDENT, false)
	start := s.stamp()
	s.ms += 10_000
	s.tell(&apiv1.TrainingProcess{
		Id: 99, Pid: 99, StepId: BatchStep, StartTime: start, EndTime: s.stamp(), Exit: processExits["killed"], FirstStep: 11,
		Reached: &apiv1.TrainingEnd{Step: 24, LoggedStep: 24, NanLines: 6},
	})
	s.play("b 21-40 ok")
	s.tell(&apiv1.BadOutput{GoodStep: 24, GoodTime: start, Message: "NaN"})
	s.expect("another directory", []string{": PENDING"})
}

func TestALaterFirstStepProvesNoRetryIfSavesCountSamples(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.samplesPerStep = 2048
	s.expect("a stage", []string{"a 1-12 crashed, - 5-40 ok: PENDING"})
}

func TestAnUndeclaredSweepIsHeldWithTheLineToAdd(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, true)
	for s.playAttempt("a 1-25 crashed, b 1-20 ok"); s.outcome() == "PENDING" && s.fence.Attempt < 10; {
		s.beginAfterMoves()
		s.playAttempt("a 21-25 crashed, b 1-20 ok")
	}
	if message := s.status(s.job).Sentence; s.outcome() != "HELD" || !strings.Contains(message, "--trainings=independent") {
		t.Errorf("the job is %s: %s", s.outcome(), message)
	}
}

func TestAJobRestartsWhenAStageSavesOnAnUnfinishedOne(t *testing.T) {
	t.Parallel()
	for processes, restarts := range map[[2]string]bool{
		{"a 1-25 killed", "b 1-10 ok"}: true, {"a 1-25 killed", "a 21-30 ok"}: false, {"a 1-3 killed", "b 1-10 ok"}: false,
	} {
		for _, relation := range []apiv1.Trainings{apiv1.Trainings_TRAININGS_STAGES, apiv1.Trainings_TRAININGS_INDEPENDENT} {
			s := startJudged(t, relation, false)
			if s.play(processes[0]); !judge.MayActEarly(s.check(), s.attempt()) || s.judge() {
				t.Fatalf("%v: the judge does not look at the crash, or does not wait for a retry", processes)
			}
			s.play(processes[1])
			if s.judge(); s.hasEnded() != (restarts && relation == apiv1.Trainings_TRAININGS_STAGES) {
				t.Errorf("%v as %v: the attempt is %v", processes, relation, s.attempt().State)
			}
		}
	}
}

func TestAPolicyThatOnlyWarnsLetsACrashComplete(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false, func(spec *apiv1.JobSpec) {
		spec.Recovery.IgnoreStepFailures, spec.Recovery.Policy = true, &apiv1.Policy{}
	})
	s.expect("ignored", []string{"a 1-25 killed, b 1-20 ok: COMPLETED"})
	if got := s.responsesTo(policy.FailedStep); !slices.Equal(got, []apiv1.Response{policy.Warn}) {
		t.Errorf("the finding has the responses %v", got)
	}
}

func TestAJobWaitsForAVerdictThatIsCurrent(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.play("a 1-40 ok")
	s.exit(&apiv1.Step{Id: BatchStep}, 0)
	if awaiting := slices.Collect(s.check().AwaitingVerdict()); len(awaiting) != 1 || s.outcome() != "RUNNING" || s.status(s.job).Completing {
		t.Fatalf("before its verdict the job is %s, and %d attempts await one", s.outcome(), len(awaiting))
	}
	outdated := judge.Attempt(s.check(), s.attempt())
	s.play("b 1-5 killed")
	if refusal := s.do(member, outdated).Refusal; refusal.GetReason() != "VERDICT_STALE" {
		t.Fatalf("an outdated verdict is answered with %v", refusal)
	}
	if s.judge(); s.attempt().Failure != classUserCode || s.attempt().Verdict.Rule != "crashed" {
		t.Errorf("the attempt has ended as %v, by %v", s.attempt().Failure, s.attempt().Verdict)
	}
}

// The log has only the verdict, so a controller with other rules replays it to the same state.
func TestApplyCarriesOutAVerdictWithWhichItsOwnJudgeDisagrees(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.play("a 1-25 killed")
	s.exit(&apiv1.Step{Id: BatchStep}, 0)
	verdict := judge.Attempt(s.check(), s.attempt())
	verdict.End, verdict.Finding = nil, nil
	s.must(member, verdict)
	if s.tell(&logv1.AttemptReaped{}); s.outcome() != "COMPLETED" {
		t.Errorf("the job is %s", s.outcome())
	}
}

func TestAJobThatCannotBeJudgedIsHeld(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.exit(&apiv1.Step{Id: BatchStep}, 0)
	s.must(member, judge.Abstain(s.check(), s.attempt()))
	s.tell(&logv1.AttemptReaped{})
	if s.must(member, judge.Abstain(s.check(), s.attempt())); s.outcome() != "HELD" || s.status(s.job).Completing {
		t.Errorf("the job is %s", s.outcome())
	}
}

func TestEachSrunOfAJudgedJobGetsItsOwnCheckpoint(t *testing.T) {
	t.Parallel()
	for name, suffix := range map[string]string{"equal commands": "", "commands with a date": " --run 2"} {
		s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, true, withResumeArgs)
		s.exit(s.srun("copy"), 0)
		s.train("t.py pre", 0, "/out/pre", 10, 20)
		s.train("t.py sft", 1, "/out/sft", 5)
		for step := uint64(5); step < 25; step++ { // The first training's last run drops out of the attempts that are searched.
			s.exitScript(1)
			s.judge()
			s.begin()
			newest := fmt.Sprint("/out/sft/step-", step)
			s.exit(s.expectResume("copy"+suffix, newest), 0)
			s.exit(s.expectResume("t.py pre"+suffix, "/out/pre/step-20"), 0)
			second := s.expectResume("t.py sft"+suffix, newest)
			s.save("/out/sft", step+1)
			s.exit(second, 1)
			if s.exit(s.expectResume("t.py dpo"+suffix, ""), 0); t.Failed() {
				t.Fatal(name, step)
			}
		}
	}
}

func TestOnlyAJobThatContinuesTheRunTakesItOver(t *testing.T) {
	t.Parallel()
	const other = "#!/bin/sh\ntrain dpo\n"
	afterOK, afterAny := apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY
	for name, c := range map[string]struct {
		text, directory string
		kind            apiv1.DependencyKind
		isEarly         bool
		want            string
	}{
		"the same script":            {text: script, kind: afterOK, want: "COMPLETED"},
		"submitted before the start": {text: script, kind: afterAny, isEarly: true, want: "PENDING"},
		"the same directory":         {text: other, directory: "/out", kind: afterOK, want: "COMPLETED"},
		"another directory":          {text: other, directory: "/dpo", kind: afterAny, want: "PENDING"},
		"it needs a success":         {text: other, kind: afterOK, want: "PENDING"},
		"it needs none":              {text: other, kind: afterAny, want: "COMPLETED"},
	} {
		s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
		spec, environment := batchSpec(), fmt.Sprintf("SLURM_JOB_ID=%d\x00", s.job)
		spec.Name, spec.ScriptBlob, spec.EnvironmentBlob = "next", hashOf([]byte(c.text)), hashOf([]byte(environment))
		spec.Dependencies, spec.Recovery = []*apiv1.Dependency{{Kind: c.kind, JobId: s.job}}, s.check().Job(s.job).Spec.Recovery
		if c.directory != "" {
			spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{c.directory}}
		}
		steps := []func(){
			func() { s.play("a 1-25 killed") },
			func() {
				s.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(c.text), blobOf(environment)}})
			},
		}
		if c.isEarly { // The node's clock is behind, and the trainer crashes at once.
			s.pauseMs, steps = 100, []func(){steps[1], func() { s.ms -= 110 }, func() { s.play("a 1-5 killed") }}
		}
		for _, step := range steps {
			step()
		}
		s.expect(name, []string{": " + c.want})
	}
}

func TestTheStepsOfAnotherStageAreNotComparedWithTheCheckpoint(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before string
		first  uint64
		want   string
	}{
		"one training starts over":       {"a 1-25 killed", 1, "did not resume from step 20"},
		"the next stage had not saved":   {"a 1-40 ok, b 1-5 killed", 1, ""},
		"the next stage had not started": {"a 1-40 ok, node dies", 1, ""},
		"the first repeats its end":      {"a 1-45 ok, b 1-15 killed", 41, ""},
	} {
		s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
		s.playAttempt(c.before)
		s.beginAfterMoves()
		if s.logSteps(c.first, c.first+1); !strings.Contains(warningsOf(s.attempt()), c.want) || c.want == "" && s.attempt().Warnings != nil {
			t.Errorf("%s: the warning is %q", name, warningsOf(s.attempt()))
		}
		if s.save("/out/b", 20); c.want == "" && strings.Contains(text(s.protection()), "but next saved") {
			t.Errorf("%s: the protection is %s", name, text(s.protection()))
		}
	}
}

func TestAStageThatStartsOverOrLoadsARejectedSaveIsStillFound(t *testing.T) {
	t.Parallel()
	const crash = "a 1-40 ok, b 1-25 killed"
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.playAttempt(crash)
	s.begin()
	if s.play("b 1-10 ok"); !strings.Contains(warningsOf(s.attempt()), "it then saved step 10") {
		t.Errorf("without srun, the warning is %q", warningsOf(s.attempt()))
	}

	s = startJudged(t, apiv1.Trainings_TRAININGS_STAGES, true)
	s.playAttempt(crash)
	s.begin()
	if s.logSteps(1); !strings.Contains(warningsOf(s.attempt()), "it then reported step 1") {
		t.Errorf("with srun, the warning is %q", warningsOf(s.attempt()))
	}

	s = startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.play("a 1-40 ok")
	s.play("b 1-25 ok")
	s.tell(&apiv1.BadOutput{GoodStep: 15, Message: "NaN"})
	s.playAttempt("")
	s.begin()
	if s.logSteps(21, 22); !strings.Contains(s.attempt().EndSentence, "step 20, which was rejected") {
		t.Errorf("after a divergence, the attempt is %s", text(s.attempt()))
	}
}

func TestAModuleThatIsMissingAfterTheTrainingBlamesNoNode(t *testing.T) {
	t.Parallel()
	s := startJudged(t, apiv1.Trainings_TRAININGS_STAGES, false)
	s.play("a 1-40/40 ok")
	for range 2 {
		s.endScript(&logv1.StepEnded{FirstError: s.raised("MISSING_PROGRAM"), FirstFailure: &apiv1.FailedTask{Code: 1}}, 1)
		if s.judge(); s.fence.Attempt == 1 {
			s.begin()
		}
	}
	if d := s.attempt().Diagnosis; s.outcome() != "FAILED" || d.Failure != classUserCode || len(d.BlamedNodes) > 0 {
		t.Errorf("the job is %s: %s", s.outcome(), text(d))
	}
}
