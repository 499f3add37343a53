package faults

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Config is the input of a Reporter.
type Config struct {
	Node string
	// Peers has the addresses of other nodes.
	Peers *peers.Book
	// Orders returns the present orders. IsWanted reports whether an attempt is on the node and not being ended.
	Orders   func() []*nodev1.DesiredAttempt
	IsWanted func(workorder.Key) bool
	// Append puts a report into the journal, and IsWaiting reports whether that line is not acknowledged yet.
	Append    func(context.Context, *logv1.TaskReport) (line uint64, ok bool)
	IsWaiting func(line uint64) bool
	// Sync asks for a Sync.
	Sync func()
	// Now is the boot-time clock.
	Now func() time.Duration
	Log *slog.Logger
}

// Reporter reports the faults that one node sees. It is safe for concurrent use.
type Reporter struct {
	cfg   Config
	paths *peers.Paths

	mu sync.Mutex
	// lines has the journal's last line about each subject, at least while that is not acknowledged.
	lines map[subject]uint64
}

type subject struct {
	attempt workorder.Key
	kind    apiv1.InfrastructureFaultKind
}

// New returns a Reporter. It starts nothing.
func New(cfg Config) *Reporter {
	return &Reporter{cfg: cfg, paths: peers.NewPaths(new(net.Dialer)), lines: map[subject]uint64{}}
}

// Report puts a fault into the journal, and returns its line; 0 if there is none. A fault of no particular step is left out while one
// of its kind waits there, so that an outage does not fill the journal. It may block.
func (r *Reporter) Report(ctx context.Context, key workorder.Key, fault *apiv1.InfrastructureFault) (line uint64) {
	if !r.cfg.IsWanted(key) {
		return 0
	}
	r.mu.Lock()
	maps.DeleteFunc(r.lines, func(_ subject, line uint64) bool { return !r.cfg.IsWaiting(line) })
	line, isWaiting := r.lines[subject{key, fault.Kind}]
	r.mu.Unlock()
	if fault.StepId == nil && isWaiting {
		return line
	}
	fault.Message = outcome.Clip(fault.Message)
	r.cfg.Log.Warn("a fault of the cluster affects a job", "job", key.Job, "fault", fault.Message)
	line, _ = r.cfg.Append(ctx, &logv1.TaskReport{
		JobId: key.Job, Fence: key.Fence(), Event: &logv1.TaskReport_InfrastructureFault{InfrastructureFault: fault},
	})
	r.cfg.Sync()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines[subject{key, fault.Kind}] = line
	return line
}

// TasksLost is the fault of a step whose supervisor has died. message is that of the step's end.
func TasksLost(node string, step uint32, message string) *apiv1.InfrastructureFault {
	return &apiv1.InfrastructureFault{
		Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_TASKS_LOST, StepId: new(step),
		Message: fmt.Sprintf("node %s: %s", node, message),
	}
}

// InputCut is the fault of a step whose input was closed because its srun was away.
func InputCut(node string, step uint32) *apiv1.InfrastructureFault {
	return &apiv1.InfrastructureFault{
		Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_INPUT_CUT, StepId: new(step),
		Message: fmt.Sprintf("node %s lost contact with srun and closed the tasks' input early; check the network between them", node),
	}
}

// NoController is the fault of a job's command that no controller has answered.
func NoController(node string) *apiv1.InfrastructureFault {
	return &apiv1.InfrastructureFault{
		Kind:    apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NO_CONTROLLER,
		Message: fmt.Sprintf("no controller answered a command on node %s", node),
	}
}
