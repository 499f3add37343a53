package serve

import (
	"log/slog"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// listener is a host that keeps the heartbeats.
type listener struct {
	Host
	mu    sync.Mutex
	beats []*nodev1.HeartbeatRequest
}

func (l *listener) Heartbeat(_ uint32, _ int, beat *nodev1.HeartbeatRequest) (*apiv1.Notice, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beats = append(l.beats, beat)
	return nil, nil
}

// trainInPython runs a program whose steps would take hours if its heartbeats waited for a stuck agent.
func trainInPython(t *testing.T, socket string, variables ...string) {
	t.Helper()
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("needs python3")
	}
	// The test's cache must depend on the file.
	if _, err := os.Stat("../../rpc/python/muster_client/_heartbeat.py"); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), python, "-B", "-c", `from muster_client import heartbeat
heartbeat(loaded_step=0, total_steps=5000)
heartbeat("no number")
heartbeat(silence_s=1.5, busy_s=0.25)
for step in range(1, 5000):
    heartbeat(step, 2.5)
heartbeat(5000, float("nan"))`)
	cmd.Env = append(variables, "PYTHONPATH=../../rpc/python", "MUSTER_AGENT_SOCKET="+socket)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}

func TestPythonsHeartbeatReachesTheAgentOnlyFromAJobAndNeverHoldsItUp(t *testing.T) {
	f := newFixture(t)
	socket, host := filepath.Join(f.dir, "agent.sock"), &listener{Host: f}
	inJob := []string{"MUSTER_JOB_ID=7", "MUSTER_ATTEMPT=2", "SLURM_JOB_ID=7", "SLURM_STEP_ID=0", "SLURM_PROCID=3"}
	trainInPython(t, socket, inJob...) // No agent listens.
	stuck, err := ListenLocal(socket)
	if err != nil {
		t.Fatal(err)
	}
	defer stuck.Close()
	trainInPython(t, socket, inJob...)

	l, err := ListenLocal(socket)
	if err != nil {
		t.Fatal(err)
	}
	server := NewLocalServer(LocalHandler(host, "n1", f.signer, slog.New(slog.DiscardHandler)))
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // It ends with an error when it is closed.
	defer serving.Wait()
	defer server.Close()
	trainInPython(t, socket)
	trainInPython(t, socket, "MUSTER_JOB_ID=8", "MUSTER_ATTEMPT=1", "SLURM_JOB_ID=9")
	trainInPython(t, socket, inJob...)

	host.mu.Lock()
	defer host.mu.Unlock()
	for _, want := range []*nodev1.HeartbeatRequest{
		{LoadedStep: new(uint64(0)), TotalSteps: 5000}, {SilenceS: 2, BusyUs: 250_000}, {Step: 5000, Loss: new(math.NaN())},
	} {
		want.JobId, want.Attempt, want.Rank = 7, 2, new(uint32(3))
		if !slices.ContainsFunc(host.beats, func(got *nodev1.HeartbeatRequest) bool { return proto.Equal(got, want) }) {
			t.Errorf("%v is not among %v", want, host.beats)
		}
	}
	if slices.ContainsFunc(host.beats, func(got *nodev1.HeartbeatRequest) bool { return got.JobId != 7 }) {
		t.Errorf("a program outside a job has sent some of %v", host.beats)
	}
}
