package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// ErrSuperseded ends an agent for which a keeper has acted.
var ErrSuperseded = errors.New("a lease keeper has stood in for the agent")

// AgentConfig is what an agent needs to leave a keeper behind.
type AgentConfig struct {
	// Dir is the agent's directory, which the caller has locked.
	Dir string
	// Watchdog is the path of muster-supervisor.
	Watchdog string
	// Program is the agent's own program, which is also the keeper's.
	Program *standby.Program
	// Unit is the systemd unit for the watchdog and the keeper, or nil.
	Unit *cgroup.Unit
	// Record is the keeper's configuration.
	Record *nodev1.KeeperRecord
	// ProbesGPUs keeps the previous agent's GPU conditions in the record until the GPUs have been read again.
	ProbesGPUs bool
	Log        *slog.Logger
}

// Status is what the agent reports with a heartbeat.
type Status struct {
	// NeedsLease is set if the node has work that the loss of its lease would end or delay.
	NeedsLease bool
	// Lease and FenceWindow are the cluster's settings.
	Lease, FenceWindow time.Duration
	// GPUConditions are valid if GPUsKnown is set.
	GPUConditions []*apiv1.Condition
	GPUsKnown     bool
}

type agentSide struct {
	dir  string
	log  *slog.Logger
	link *standby.Link
	// takeovers is the board's count when the agent started.
	takeovers   int64
	workArrived wake.Signal
	// record mirrors the file.
	record *nodev1.KeeperRecord
}

// ForAgent stops the node's keeper, if one runs, and writes the record for the next one.
func ForAgent(cfg AgentConfig) (*Handover, error) {
	link, err := standby.Connect(cfg.Dir, cfg.Watchdog, cfg.Program, cfg.Log)
	if err != nil {
		return nil, err
	}
	link.KeepIn(cfg.Unit)
	side := &agentSide{
		dir: cfg.Dir, log: cfg.Log, link: link, takeovers: link.Takeovers(), workArrived: wake.NewSignal(), record: proto.CloneOf(cfg.Record),
	}
	if previous, err := ReadRecord(cfg.Dir); err == nil && cfg.ProbesGPUs {
		side.record.Conditions = previous.GetConditions()
	}
	side.writeRecord()
	return &Handover{Board: link.Board, inherited: link.Inherited, agent: side}, nil
}

// RunAgent sends heartbeats while the node has work or a watchdog. It returns nil when ctx ends or if the agent leaves no keeper
// behind, and otherwise ErrSuperseded.
func (h *Handover) RunAgent(ctx context.Context, status func() Status) error {
	side := h.agent
	if side == nil {
		return nil
	}
	for !h.Superseded() {
		current := status()
		timing := standby.TimingFor(current.Lease, current.FenceWindow)
		var next <-chan time.Time
		if side.link.Heartbeat(current.NeedsLease, timing) {
			side.recordGPUConditions(current)
			next = time.After(timing.Tick())
		}
		if ctx.Err() != nil {
			return nil // only after a heartbeat: work that came with the last response needs its watchdog
		}
		select {
		case <-ctx.Done():
		case <-next:
		case <-side.workArrived:
		}
	}
	return ErrSuperseded
}

// WorkArrived has RunAgent send a heartbeat at once, which starts the watchdog of an idle node.
func (h *Handover) WorkArrived() {
	if h.agent != nil {
		h.agent.workArrived.Notify()
	}
}

// ReadRecord reads what the last agent of a directory left for its keeper.
func ReadRecord(dir string) (*nodev1.KeeperRecord, error) {
	record := new(nodev1.KeeperRecord)
	if err := protofile.Read(recordPath(dir), record); err != nil {
		return nil, fmt.Errorf("read the lease keeper's record: %w", err)
	}
	return record, nil
}

func recordPath(dir string) string { return filepath.Join(standby.Dir(dir), "record") }

func (s *agentSide) recordGPUConditions(status Status) {
	if status.GPUsKnown && !conditions.Equal(status.GPUConditions, s.record.Conditions) {
		s.record.Conditions = status.GPUConditions
		s.writeRecord()
	}
}

func (s *agentSide) writeRecord() {
	if err := protofile.Write(recordPath(s.dir), s.record); err != nil {
		s.log.Error("cannot write the lease keeper's record; a keeper would use the previous one, if any", "err", err)
	}
}
