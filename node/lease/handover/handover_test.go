package handover

import (
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/run/standby"
)

// idleAgent has no work, so it starts no watchdog.
func idleAgent(t *testing.T, dir string, record *nodev1.KeeperRecord) *Handover {
	t.Helper()
	h, err := ForAgent(AgentConfig{
		Dir: dir, Watchdog: "/bin/true", Program: standby.NewProgram("/bin/true"), Record: record, ProbesGPUs: true, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	return h
}

func TestAKeeperYieldsToALiveAgentAndAnAgentToATakeover(t *testing.T) {
	dir := t.TempDir()
	agent := idleAgent(t, dir, &nodev1.KeeperRecord{})
	_, err := ForKeeper(agent.Board, filepath.Join(dir, "agent.sock"), func() time.Duration { return 0 })
	if !errors.Is(err, ErrKeeperNotNeeded) || agent.Superseded() {
		t.Fatalf("a keeper beside a live agent: error %v, agent superseded %t", err, agent.Superseded())
	}
	agent.Board.TakeOver()
	if err := agent.RunAgent(t.Context(), func() Status { return Status{} }); !errors.Is(err, ErrSuperseded) {
		t.Errorf("the agent ended with %v", err)
	}
}

func TestGPUConditionsOutliveTheAgent(t *testing.T) {
	dir := t.TempDir()
	first := idleAgent(t, dir, &nodev1.KeeperRecord{})
	first.agent.recordGPUConditions(Status{GPUsKnown: true, GPUConditions: []*apiv1.Condition{{Code: "GPU_LOST"}}})
	_ = first.Close()
	idleAgent(t, dir, &nodev1.KeeperRecord{}).agent.recordGPUConditions(Status{GPUsKnown: false})
	if record, err := ReadRecord(dir); err != nil || len(record.GetConditions()) != 1 {
		t.Errorf("a keeper would read %v, %v", record, err)
	}
}
