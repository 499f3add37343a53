package supervise_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/supervise"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	always    = supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS
	ifHandled = supervisorv1.GraceSignal_GRACE_SIGNAL_IF_HANDLED
	usr1      = uint32(unix.SIGUSR1)
)

// startSaver runs a script in which $saver is testdata/saver.py, until it is ready.
func startSaver(t *testing.T, script string) *step {
	t.Parallel()
	if _, err := os.Stat("/usr/bin/python3"); err != nil {
		t.Skip("needs python3")
	}
	saver, err := filepath.Abs("testdata/saver.py")
	if err != nil {
		t.Fatal(err)
	}
	plan := shell(script)
	plan.WorkDir, plan.Tasks[0].Args[0], plan.TimeLimitMs = t.TempDir(), "bash", 300_000
	s := launch(t, normal, plan)
	s.start("saver=python3 -S " + saver)
	s.ready()
	return s
}

// send sends a Grace, a Signal or a Terminate.
func (s *step) send(order any) (state *supervisorv1.StepState) {
	var err error
	switch order := order.(type) {
	case *supervisorv1.Grace:
		order.Id, order.EndsInMs = 1, 600_000
		state, err = s.AnnounceGrace(bound(s.t), order)
	case *supervisorv1.Signal:
		order.Ordinal = 1
		state, err = s.Deliver(bound(s.t), order)
	case *supervisorv1.Terminate:
		state, err = s.End(bound(s.t), order)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return state
}

func TestASignalReachesTheProgramOnceAndSparesWhatItNeeds(t *testing.T) {
	const onTerm, onUsr1 = "saved on SIGTERM with 2 workers\n", "saved on SIGUSR1 with 2 workers\n"
	preemption := func() any { return &supervisorv1.Grace{Signal: always} }
	warning := func() any { return &supervisorv1.Signal{Signal: usr1, Tree: true} }
	for name, c := range map[string]struct {
		script string
		order  any
		want   string
	}{
		"forked workers":          {"exec $saver train", preemption(), onTerm},
		"spawned workers":         {"exec $saver train spawn", warning(), onUsr1},
		"a fork server":           {"exec $saver train forkserver", preemption(), onTerm},
		"SIGTERM stops the shell": {"sleep 600 & $saver train | tee log; echo next", preemption(), onTerm},
		"USR1 does not":           {"$saver train | tee log; echo next", warning(), onUsr1 + "next\n"},
		"a drain":                 {"sleep 600 & $saver train | tee log", &supervisorv1.Grace{Signal: ifHandled}, onTerm},
		"scancel":                 {"$saver train | tee log", &supervisorv1.Terminate{GraceMs: 600_000, LetSave: true}, onTerm},
		"a shell that dies":       {"trap : EXIT; $saver train | tee log", warning(), onUsr1},
		"a trap that exits":       {"trap 'exit 0' USR1; $saver train & wait", warning(), onUsr1},
		"wrappers":                {"exec timeout 600 $saver wrap", preemption(), onTerm},
		"a fork that trains":      {"exec $saver supervise", preemption(), onTerm},
		"torchrun":                {"exec $saver launch", preemption(), onTerm},
		"torchrun and USR1":       {"$saver launch | tee log", warning(), onUsr1},
		"torchrun and B:USR1":     {"exec $saver launch", &supervisorv1.Signal{Signal: usr1}, onUsr1},
		"DeepSpeed's launcher":    {"exec $saver deepspeed deepspeed.launcher.launch", preemption(), onTerm},
		"a batch script":          {"trap 'echo no' TERM; $saver train; echo next", &supervisorv1.Grace{SignalsScript: true}, onTerm + "next\n"},
		"a batch script and USR1": {"$saver launch; true", &supervisorv1.Signal{ScriptSignal: usr1}, onUsr1},
		"an unhandled --signal":   {"exec $saver train", &supervisorv1.Grace{OwnSignal: uint32(unix.SIGUSR2), SignalDelayMs: 50}, onTerm},
		"a trap behind a command": {
			`sleep 600 & trap 'sleep 0.2; kill $! && echo alive' USR1; sh -c 'sleep 0.2; echo ready; exec sleep 600'`, warning(), "alive\n",
		},
		"no handler": {"(echo ready; exec sleep 600); echo next", warning(), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := startSaver(t, c.script)
			s.send(c.order)
			s.ended()
			if got := strings.TrimPrefix(s.file("out.0"), "ready\n"); got != c.want {
				t.Errorf("output %q, want %q; errors: %s", got, c.want, s.file("err.0"))
			}
		})
	}
}

func TestAGracePeriodSendsNoSigtermThatWouldDoHarm(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		order  *supervisorv1.Grace
	}{
		"the job's own signal is handled": {"$saver train; true", &supervisorv1.Grace{OwnSignal: usr1}},
		"the script's signal comes first": {"exec $saver train", &supervisorv1.Grace{Signal: ifHandled, SignalDelayMs: 300_000}},
		"only a launcher handles it":      {"timeout 600 sh -c 'echo ready; sleep 600'; true", &supervisorv1.Grace{Signal: ifHandled}},
		"only the script handles it":      {"trap : TERM; echo ready; sleep 600", &supervisorv1.Grace{SignalsScript: true}},
		"a server runs beside srun": {
			"ln -s /bin/sh srun; $saver quit_early & ./srun -c 'until [ -e armed ]; do sleep 0.1; done; echo ready; sleep 600; true'; true",
			&supervisorv1.Grace{SignalsScript: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if startSaver(t, c.script).send(c.order).GetGraceSignalled() {
				t.Error("the task got SIGTERM")
			}
		})
	}
}

func TestAPausedTorchrunIsKilledWithItsStep(t *testing.T) {
	s := startSaver(t, "$saver launch; true")
	s.send(&supervisorv1.Grace{Signal: always})
	s.send(&supervisorv1.Terminate{})
	wantExit(t, s.ended(), 0, "0:15")
}

func TestAnSrunOutlastsAScriptThatASignalForTheWholeJobHasEnded(t *testing.T) {
	for name, isForWholeJob := range map[string]bool{"scancel --full": true, "scancel --batch": false} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := launch(t, normal, shell(`cd `+dir+`; ln -s /bin/sh srun; trap exit USR1
				./srun -c 'trap "echo forwarded" USR1; echo ready; until [ -e finish ]; do sleep 0.01; done; echo late' & wait`))
			s.start()
			s.ready()
			s.send(&supervisorv1.Signal{Signal: usr1, SparesNone: isForWholeJob})
			want := "ready\n"
			if isForWholeJob {
				s.await("the script has ended", func(state *supervisorv1.StepState) bool { return state.GetTasks()[0].GetEnded() })
				outlasted := time.Now().Add(2 * supervise.DefaultTimes.Leftover)
				eventually(t, "a daemon would have been killed", func() bool { return time.Now().After(outlasted) })
				if err := os.WriteFile(filepath.Join(dir, "finish"), nil, 0o644); err != nil {
					t.Fatal(err)
				}
				want += "late\n"
			}
			s.ended()
			if got := s.file("out.0"); got != want {
				t.Errorf("output %q, want %q", got, want)
			}
		})
	}
}
