package trainers

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/exits"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TestMain is also the training program: NAME STEPS END prints a step every 30 ms, saves at every tenth, and then exits with a
// code or kills itself. It writes its process id to NAME.pid.
func TestMain(m *testing.M) {
	if os.Getenv("AS_TRAINER") == "" {
		os.Exit(m.Run())
	}
	name, end := os.Args[1], os.Args[3]
	steps, _ := strconv.Atoi(os.Args[2])
	epoch, _ := strconv.Atoi(cmp.Or(os.Getenv("EPOCH"), "1000"))
	_ = errors.Join(os.Mkdir(name, 0o755), os.WriteFile(name+".pid", fmt.Append(nil, os.Getpid()), 0o644)) // The test would miss them.
	for step := 1; step <= steps; step++ {
		if time.Sleep(30 * time.Millisecond); os.Getenv("QUIET") == "" {
			fmt.Printf("step %d/%d loss 2.%d\n", 1+(step-1)%epoch, min(epoch, 40), step)
		}
		if step%10 == 0 {
			_ = os.WriteFile(fmt.Sprintf("%s/step-%d", name, step), make([]byte, 100_000), 0o644)
		}
	}
	if code, err := strconv.Atoi(end); err == nil {
		os.Exit(code)
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
}

// site runs a script, and does for a Watch what the follower of the output and the scan for saves do.
type site struct {
	dir     string
	watch   *Watch
	mu      sync.Mutex
	scanner *trainlog.Scanner
	offset  int
	readAt  time.Time
	records map[uint64]*apiv1.TrainingProcess
}

func (s *site) readOutput(context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, path := time.Now(), filepath.Join(s.dir, "output")
	text, _ := os.ReadFile(path)
	for line := range bytes.Lines(text[s.offset:]) {
		s.scanner.Scan(bytes.TrimSpace(line), s.readAt)
	}
	var all []Steps
	for _, stretch := range s.scanner.TakeStretches() {
		all = append(all, Steps{Stretch: stretch, Path: path, Step: environ.BatchStep, Since: s.readAt})
	}
	s.watch.NoteSteps(all)
	s.offset, s.readAt = len(text), now
}

func listDescendants(root int) []int {
	all, _ := procstat.All()
	pids := []int{root}
	for i := 0; i < len(pids); i++ {
		for _, p := range all {
			if p.Parent == pids[i] {
				pids = append(pids, p.PID)
			}
		}
	}
	return pids
}

// observe returns how the processes of a script have ended that are reported as training, and their furthest records, by their names.
func observe(t *testing.T, script string) (ends map[string]string, furthest map[string]*apiv1.TrainingProcess) {
	patterns, err := trainlog.Compile("auto", "")
	self, selfErr := os.Executable()
	if err := errors.Join(err, selfErr); err != nil {
		t.Fatal(err)
	}
	s := &site{dir: t.TempDir(), scanner: trainlog.NewScanner(patterns), readAt: time.Now(), records: map[uint64]*apiv1.TrainingProcess{}}
	shell := exec.CommandContext(t.Context(), "bash", "-c", "exec >output 2>&1; "+script+"; sleep 0.2; exit 0")
	shell.Dir, shell.Env = s.dir, append(os.Environ(), "AS_TRAINER=1", "train="+self)
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	s.watch = New(Config{
		Nodes: 1, RunsScript: true, ReadOutput: s.readOutput,
		Processes: func() map[uint32][]int {
			return map[uint32][]int{environ.BatchStep: listDescendants(shell.Process.Pid)}
		},
		Report: func(_ context.Context, p *apiv1.TrainingProcess) { s.records[p.Id] = p },
	})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.watch.Run(ctx) })
	running.Go(func() {
		for wake.Sleep(ctx, 200*time.Millisecond); ctx.Err() == nil; wake.Sleep(ctx, 200*time.Millisecond) {
			s.readOutput(ctx)
		}
	})
	if err := shell.Wait(); err != nil {
		t.Fatal(err)
	}
	s.readOutput(ctx)
	saves, _ := filepath.Glob(filepath.Join(s.dir, "*", "step-*"))
	for _, save := range saves {
		info, _ := os.Stat(save)
		s.watch.NoteSave(&apiv1.Checkpoint{Path: save, Bytes: uint64(info.Size()), ModifyTime: timestamppb.New(info.ModTime())})
	}
	s.watch.EndStep(ctx, environ.BatchStep)
	stop()
	running.Wait()

	names := map[string]string{}
	files, _ := filepath.Glob(filepath.Join(s.dir, "*.pid"))
	for _, file := range files {
		pid, _ := os.ReadFile(file)
		names[string(pid)] = strings.TrimSuffix(filepath.Base(file), ".pid")
	}
	ends, furthest = map[string]string{}, map[string]*apiv1.TrainingProcess{}
	for _, p := range s.records {
		name := cmp.Or(names[fmt.Sprint(p.Pid)], "another")
		ends[name] = fmt.Sprintf("%d:%d", p.Exit.GetCode(), p.Exit.GetSignal())
		if p.Reached.GetLoggedStep() >= furthest[name].GetReached().GetLoggedStep() {
			furthest[name] = p
		}
	}
	return ends, furthest
}

func TestAnOlderLogIsNotTakenForTheStepsOfTheNextProcess(t *testing.T) {
	_, records := observe(t, `seq -f 'step %g/40 loss 2' 39; $train a 20 0`)
	if len(records) != 1 || records["a"].GetReached().GetLoggedStep() != 20 {
		t.Errorf("the records are %v, want one that ends at step 20", records)
	}
}

func TestEachProcessOfALogHasItsOwnTotal(t *testing.T) {
	_, records := observe(t, `$train a 40 0; $train b 25 0`)
	if reached := records["b"].GetReached(); reached.GetStep() != 25 || reached.GetTotalSteps() != 40 {
		t.Errorf("the second training has reached %v", reached)
	}
	_, records = observe(t, `EPOCH=20 $train a 50 0`)
	if reached := records["a"].GetReached(); reached == nil || reached.TotalSteps != 0 {
		t.Errorf("a training that counts within epochs has reached %v", reached)
	}
}

func TestALogThatPrecedesAQuietTrainingIsNotItsOwn(t *testing.T) {
	if _, records := observe(t, `seq -f 'step %g/40 loss 2' 39; QUIET=1 $train a 40 0`); records["a"] == nil || records["a"].Reached != nil {
		t.Errorf("the records are %v", records)
	}
}

func TestAShellThatTurnsIntoATrainingFollowsThoseThatItHasRun(t *testing.T) {
	_, records := observe(t, `($train a 25 1; exec $train b 30 0)`)
	if a, b := records["a"], records["b"]; a == nil || b.GetStartTime().AsTime().Before(a.EndTime.AsTime()) {
		t.Errorf("the second training does not follow the first: %v", records)
	}
}

func TestOnlyTheProcessesThatTrainOrCrashAreReported(t *testing.T) {
	if exits.Source() == "" {
		t.Skip("this kernel hides exit statuses here")
	}
	const monitor = `while echo "gpu 97%"; do sleep 0.05; done & `
	killAs := func(program string) string { // As sbatch --wait does with its helper.
		return fmt.Sprintf(`cp /bin/sleep %s; ./%[1]s 9 & sleep 1.5; kill -9 $!`, program)
	}
	for script, want := range map[string]map[string]string{
		`$train a 25 kill 2>&1 | tee log`:                     {"a": "0:9"},
		`QUIET=1 $train a 35 kill | tee log`:                  {"a": "0:9"},
		`$train a 25 1; $train b 30 0`:                        {"a": "1:0", "b": "0:0"},
		monitor + `$train a 30 0; sleep 0.1; kill $!`:         {"a": "0:0"},
		`$train a 25 kill >/dev/null & $train b 60 0; wait`:   {"a": "0:9", "b": "0:0"},
		`$train a 9 kill >/dev/null; $train b 30 0`:           {"a": "0:9", "b": "0:0"},
		`$train a 9 kill & $train b 40 0; wait`:               {"a": "0:9", "b": "0:0"},
		`$train a 20 0 & $train b 29 1; wait`:                 {"a": "0:0", "b": "1:0"},
		killAs("stage"):                                       {"another": "0:9"},
		killAs("muster-srun"):                                 {},
		`echo config; $train a 9 kill; exit 0`:                {"a": "0:9"},
		`seq -f 'step %g/40 loss 2' 30; sleep 0.5; false`:     {},
		`sh -c 'sleep 0.3; exit 1'; $train a 30 0; sleep 0.1`: {"a": "0:0"},
	} {
		if got, _ := observe(t, script); !maps.Equal(got, want) {
			t.Errorf("%s: the ends are %v, want %v", script, got, want)
		}
	}
}
