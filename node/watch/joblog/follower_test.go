package joblog

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// job is an attempt with real files and processes, whose rounds the test runs. Under root, its user is another.
type job struct {
	testing.TB
	*Follower
	dir    string
	user   rights.User
	pids   []int
	events []string
	bad    *apiv1.BadOutput
	losses *apiv1.LossRange
	finite *apiv1.FiniteLoss

	isSilenceFatal  bool
	progressPattern string
}

func newJob(t testing.TB) *job {
	j := &job{TB: t, dir: t.TempDir(), user: rights.User{UID: uint32(os.Geteuid())}}
	if j.user.UID == 0 {
		j.user = rights.User{UID: 65534, GID: 65534}
	}
	j.must(os.Chmod(j.dir, 0o755))
	j.must(os.Chmod(filepath.Dir(j.dir), 0o755))
	j.startAgent("FATAL")
	return j
}

func (j *job) must(err error) {
	j.Helper()
	if err != nil {
		j.Fatal(err)
	}
}

func (j *job) startAgent(failurePattern string) {
	note := func(a ...any) { j.events = append(j.events, fmt.Sprint(a...)) }
	f, err := New(Config{
		Spec: &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{
			AutoResume: new(true), Hang: &apiv1.HangDetection{ProgressPattern: j.progressPattern, FailurePattern: failurePattern},
		}},
		Memory:     j.path("memory"),
		User:       func() (rights.User, error) { return j.user, nil },
		Processes:  func() map[uint32][]int { return map[uint32][]int{0: j.pids} },
		Progressed: func(step uint64, _ *float64) { note("step ", step) },
		Losses:     func(r *apiv1.LossRange) { j.losses = losses.Join(j.losses, r) },
		Worked:     func() { note("worked") },
		Trained: func(step uint64) {
			if step > 0 {
				note("first ", step)
			}
		},
		FiniteLoss: func(loss *apiv1.FiniteLoss) { j.finite = loss },
		Failed:     func(_ context.Context, bad *apiv1.BadOutput) { j.bad = bad; note("failed after ", bad.GoodStep) },
		Ended:      func(_ context.Context, end *apiv1.TrainingEnd) { note("ended at ", end.Step, " of ", end.TotalSteps) },
		Warn:       func(_ context.Context, w *apiv1.AttemptWarning) { note(w.Kind) },

		IsSilenceFatal: j.isSilenceFatal,
		IsFirstNode:    true,
	})
	j.must(err)
	if j.Follower != nil {
		f.steps = j.steps
	}
	j.Follower, f.files.burstTime = f, 0 // The tests print a whole training at once.
	f.files.memory.load()
	j.Cleanup(f.files.release)
}

func (j *job) path(name string) string { return filepath.Join(j.dir, name) }

func (j *job) open(name string, flag int) *os.File {
	f, err := os.OpenFile(j.path(name), os.O_WRONLY|os.O_CREATE|flag, 0o644)
	j.must(err)
	j.Cleanup(func() { _ = f.Close() })
	return f
}

// name makes a file the output of a step.
func (j *job) name(name string) *os.File {
	j.AddStep(uint32(len(j.steps)), []Task{{Stdout: Source{Path: j.path(name)}}})
	return j.open(name, os.O_APPEND)
}

func (j *job) asUser() *syscall.SysProcAttr {
	if os.Geteuid() != 0 {
		return nil
	}
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: j.user.UID, Gid: j.user.GID}}
}

// spawn starts a process that shares the test's open files, so that the test can write for it.
func (j *job) spawn(stdout *os.File, others ...*os.File) (kill func()) {
	cmd := exec.Command("sleep", "600")
	cmd.Stdout, cmd.ExtraFiles, cmd.SysProcAttr = stdout, others, j.asUser()
	j.must(cmd.Start())
	kill = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	j.Cleanup(kill)
	j.pids = append(j.pids, cmd.Process.Pid)
	for { // Start returns before the process is fully the user's.
		if arguments, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", cmd.Process.Pid)); strings.HasPrefix(string(arguments), "sleep") {
			return kill
		}
		time.Sleep(time.Millisecond)
	}
}

func (j *job) expect(want string) { j.Helper(); j.expectOf(question{catchesUp: true}, want) }

func (j *job) expectOf(q question, want string) {
	j.Helper()
	j.events, j.search.next = nil, time.Time{}
	j.runRound(j.Context(), q)
	if got := strings.Join(j.events, ", "); got != want {
		j.Fatalf("the round reported %q, want %q", got, want)
	}
}

func train(f *os.File, step int, loss string) { fmt.Fprintf(f, "step: %d  loss: %s\n", step, loss) }

// diverge prints NaN for a step and the next one.
func diverge(f *os.File, step int) {
	train(f, step, "nan")
	train(f, step+1, "nan")
}

func TestOneNaNFailsOnlyAProgramThatEndsWithIt(t *testing.T) {
	for _, heals := range []bool{true, false} {
		j := newJob(t)
		out := j.name("out")
		j.expect("")
		train(out, 5, "1")
		train(out, 6, "nan")
		j.expect("first 5, first 6, step 6, KIND_LIKELY_DIVERGED")
		want := "failed after 5"
		if heals {
			train(out, 7, "1")
			want = "step 7"
		}
		j.expectOf(question{catchesUp: true, isLast: true}, want)
	}
}

func TestASpikeBetweenTwoRoundsIsReportedEvenBeforeAFailure(t *testing.T) {
	j := newJob(t)
	out := j.name("out")
	j.expect("")
	for i, loss := range []string{"2.6", "6.25", "2.5", "2.7"} {
		train(out, 5+i, loss)
	}
	fmt.Fprintln(out, "{'eval_loss': 99.0, 'epoch': 1.0}")
	diverge(out, 9)
	j.runRound(j.Context(), question{catchesUp: true, isLast: true})
	if r := j.losses; j.bad == nil || r.GetLowestMicros() != 2.5e6 || r.GetHighestMicros() != 6.25e6 || r.GetHighestStep() != 6 {
		t.Errorf("the losses are %v, and the failure is %v", r, j.bad)
	}
	j.losses = nil
	if j.runRound(j.Context(), question{}); j.losses != nil {
		t.Errorf("the next round repeats %v", j.losses)
	}
}

func TestOnlyWholeLinesOfThisAttemptCount(t *testing.T) {
	j := newJob(t)
	out := j.name("out")
	train(out, 900, "nan")
	j.expect("")
	fmt.Fprint(out, "step: 5  loss: 1\r\nstep: 6")
	j.expect("first 5, step 5")
	fmt.Fprint(out, "0  loss: 1\n")
	j.expect("first 60, step 60")
	j.must(out.Truncate(0))
	train(out, 70, "1")
	j.expect("step 70")
	fmt.Fprint(out, "FATAL: secret")
	j.expectOf(question{catchesUp: true, isLast: true}, "failed after 70")
	if strings.Contains(j.bad.Message, "secret") {
		t.Error(j.bad.Message)
	}
}

func TestOtherLinesAreProgressOnlyWhereSilenceIsFatal(t *testing.T) {
	for isSilenceFatal, want := range map[bool]string{true: "step 5", false: ""} {
		j := newJob(t)
		j.isSilenceFatal = isSilenceFatal
		j.startAgent("")
		out := j.name("out")
		j.expect("")
		fmt.Fprintln(out, "loading")
		j.expect("")
		train(out, 5, "1")
		j.expect("first 5, step 5")
		fmt.Fprintln(out, "GET /metrics 200")
		j.expect(want)
		fmt.Fprintln(out, "muster: warning: no progress for 1m13s")
		j.expect("")
	}
}

func TestAnUpgradeStartsNoFatalTimeoutAndLetsNoneRunOut(t *testing.T) {
	j := newJob(t)
	j.isSilenceFatal = true
	j.startAgent("")
	out, redirected := j.name("out"), j.open("other", 0)
	j.spawn(redirected)
	j.expect("")
	fmt.Fprint(out, "iter 1: loss 2.5\niter 2: loss 2.4\n")
	train(redirected, 5, "1")
	j.expect("")

	t.Log("an older agent has seen steps, which the end of the log no longer shows")
	fmt.Fprintf(j.open("memory", os.O_TRUNC), `[{"Path":%q}]`, out.Name())
	j.must(out.Truncate(0))
	j.startAgent("")
	j.pids, j.files.memory.hadProgress = nil, true
	j.expect("")
	fmt.Fprintln(out, "evaluating")
	j.expect("step 0")
}

func TestNothingIsReadWithoutAPattern(t *testing.T) {
	j := newJob(t)
	j.progressPattern = "none"
	j.startAgent("")
	out := j.name("out")
	j.expect("")
	train(out, 5, "1")
	if j.expect(""); len(j.files.all) > 0 {
		t.Error("a file is followed")
	}
}

func TestTheNextAgentRepeatsNoProgressAndMissesNoFailure(t *testing.T) {
	for kind, flag := range map[string]int{"named": 0, "redirected": os.O_TRUNC, "appended": os.O_APPEND} {
		t.Run(kind, func(t *testing.T) {
			j := newJob(t)
			out := j.name("out")
			if flag != 0 {
				out = j.open("other", flag)
				j.spawn(out)
			}
			j.expect("")
			j.expect("")
			train(out, 5, "1")
			j.expect("first 5, step 5")
			j.startAgent("")
			j.expect("")
			j.expect("")
			diverge(out, 6)
			j.startAgent("")
			j.expect("failed after 5, step 7")
		})
	}
}

func TestTheNextAgentDoesNotTakeASpoolForANewLog(t *testing.T) {
	j := newJob(t)
	j.must(os.Mkdir(j.path("step"), 0o700))
	out := j.open("step/out", os.O_APPEND)
	j.AddStep(0, []Task{{Stdout: Source{Path: out.Name(), IsSpool: true}}})
	j.expect("")
	j.spawn(out)
	train(out, 5, "1")
	j.expect("first 5, step 5")
	j.startAgent("")
	j.expect("")
}

func TestTheMemoryOfAnOlderAgentIsUsed(t *testing.T) {
	j := newJob(t)
	fmt.Fprint(j.name("out"), "FATAL\nstep: 5  loss: 1\nstep: 6  loss: nan\nstep: 7  loss: nan\n")
	fmt.Fprintf(j.open("memory", 0), `[{"Path":%q,"Offset":6}]`, j.path("out"))
	j.startAgent("FATAL")
	j.expect("failed after 5")
}

func TestACopyOfALineCountsOnce(t *testing.T) {
	j := newJob(t)
	out, copied := j.name("out"), j.name("copy")
	j.expect("")
	train(out, 5, "1")
	j.expect("first 5, step 5")
	train(copied, 5, "1")
	j.expect("")
}

func TestABarInAnotherFileGivesALossNoLaterStep(t *testing.T) {
	j := newJob(t)
	out, errs := j.open("out", 0), j.open("err", 0)
	j.AddStep(0, []Task{{Source{Path: out.Name()}, Source{Path: errs.Name()}}})
	j.expect("")
	fmt.Fprint(errs, " 60%|#| 1200/2000 [\rProcessed prompts: 50%|#| 32/64 [\r")
	j.expect("worked")
	fmt.Fprint(out, "{'loss': 0.4}\n{'loss': nan}\n{'loss': nan}\n")
	fmt.Fprint(errs, " 70%|#| 1400/2000 [\r")
	j.expect("failed after 1200, first 1200, step 1400")
}

func TestTheLowestRanksAreReadAmongTooManyFiles(t *testing.T) {
	j := newJob(t)
	var tasks []Task
	for rank := range maxNamedFiles + 1 {
		tasks = append(tasks, Task{Stdout: Source{Path: j.path(fmt.Sprint(rank)), IsSpool: true}})
	}
	j.AddStep(0, tasks)
	j.expect("KIND_UNREAD_OUTPUT")
	train(j.open("0", 0), 5, "1")
	j.expect("first 5, step 5")
}

func TestAFailureWithinABurstIsFoundAndSpoilsOnlyWhatFollowedTheLastReading(t *testing.T) {
	j := newJob(t)
	out, before := j.name("out"), time.Now()
	j.expect("")
	after, burst := time.Now(), strings.Repeat("frame ", 200_000)
	fmt.Fprint(out, burst, "\nFATAL\n", burst)
	j.expect("failed after 0")
	if good := j.bad.GoodTime.AsTime(); good.Before(before) || good.After(after) {
		t.Errorf("the job was good until %v, but read at %v", good, before)
	}
}

func TestAFloodIsSkippedWithAWarningAndStarvesNoOtherFile(t *testing.T) {
	j := newJob(t)
	j.startAgent(strings.Repeat(".{1,999}", 2) + "FATAL")
	out, flood := j.name("out"), j.name("flood")
	j.expect("")
	fmt.Fprint(flood, strings.Repeat("0", 2*maxBacklog))
	j.expectOf(question{}, "KIND_UNREAD_OUTPUT")
	train(out, 5, "1")
	j.expectOf(question{}, "first 5, step 5")
}

func TestAFileThatTheUserCannotReadIsNotRead(t *testing.T) {
	for _, isNamed := range []bool{true, false} {
		j := newJob(t)
		out := j.open("out", 0)
		if isNamed {
			j.name("out")
		} else {
			j.spawn(out)
			j.must(os.Remove(out.Name()))
		}
		j.expect("")
		j.must(out.Chmod(0o200))
		train(out, 5, "nan")
		for range failuresToWarn - 1 {
			j.expect("")
		}
		j.expect("KIND_UNREAD_OUTPUT")
	}
}

func TestABarThatAdvancesIsWorkButAMonitorsCounterIsNot(t *testing.T) {
	j := newJob(t)
	out := j.name("out")
	j.expect("")
	train(out, 1, "2.5")
	j.expect("first 1, step 1")
	for _, c := range []struct{ line, want string }{
		{"Evaluating: 10%|#  | 1/10 [00:05<00:45]", "worked"},
		{"Evaluating: 20%|## | 2/10 [00:10<00:40]", "worked"},
		{"Evaluating: 20%|## | 2/10 [00:20<00:40]", ""},
		{"monitor iteration 7: 310/700 W", ""},
		{"monitor iteration 8: 320/700 W", ""},
	} {
		fmt.Fprintln(out, c.line)
		j.expect(c.want)
	}
}

func TestTheStepsOfOtherGroupsInTheScriptsOutputAreNoProgressOfTheFirst(t *testing.T) {
	for groupSize, want := range [][]string{{"step 3"}, nil} {
		j, script := newRestart(t)
		j.cfg.Spec.Recovery.GroupSize = uint32(groupSize)
		own := j.begin(0, "spool")
		for step := 1; step <= 2; step++ {
			train(own, step, "2.5")
			train(script, step, "2.5")
			j.collect(question{catchesUp: true})
		}
		train(script, 3, "2.4")
		if got := j.collect(question{catchesUp: true}, "step"); !slices.Equal(got, want) {
			t.Errorf("with groups of %d the round reports %q", groupSize, got)
		}
	}
}

func TestTheNextTrainingDoesNotHideAFinalNaNInAFileThatMayBeShared(t *testing.T) {
	for nans, want := range map[int][]string{1: nil, 3: {"failed after 35"}} {
		j := newJob(t)
		j.cfg.TellsEveryEnd = true
		j.AddStep(0, []Task{{Stdout: Source{Path: j.path("out"), MayBeShared: true}}})
		out := j.open("out", os.O_APPEND)
		j.spawn(out)
		j.expect("")
		const format = "iter %d: loss %s"
		printSteps(out, format, 1, 35, "2.5")
		printSteps(out, format, 36, 35+nans, "nan")
		j.collect(question{catchesUp: true})
		printSteps(out, format, 1, 2, "3.5")
		if got := j.collect(question{catchesUp: true}, "failed"); !slices.Equal(got, want) {
			t.Errorf("after %d lines with NaN the round reports %q", nans, got)
		}
	}
}
