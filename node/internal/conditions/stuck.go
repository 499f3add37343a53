package conditions

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/procstat"
)

// maxStuck bounds the remembered processes, and so the file and the cost of a check.
const maxStuck = 256

// StuckProcess is a process of a step that SIGKILL does not end. The JSON names are the format of the file "stuck".
type StuckProcess struct {
	// Step is JOB.ATTEMPT.STEP.
	Step string `json:"step"`
	PID  uint32 `json:"pid"`
	// StartTicks tells the process from a later one with the same id; 0 if unknown.
	StartTicks uint64 `json:"start"`
	Name       string `json:"name"`
	// WaitsIn is the kernel function in which the process sleeps.
	WaitsIn string `json:"waits"`
	// GPUs and CPUs are the masks of the attempt's devices.
	GPUs []uint64 `json:"gpus"`
	CPUs []uint64 `json:"cpus"`
}

// isGone is true only if the process has certainly exited.
func (p StuckProcess) isGone() bool {
	stat, err := procstat.Read(int(p.PID))
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	pidWasReused := p.StartTicks != 0 && stat.StartTicks != p.StartTicks
	return !stat.Alive() || pidWasReused
}

// stuckList is the unkillable processes of the node, mirrored in a file.
type stuckList struct {
	path string

	mu        sync.Mutex
	processes []StuckProcess
}

// load reads what an earlier agent recorded. It must precede add, which replaces the file.
func (l *stuckList) load() {
	data, err := os.ReadFile(l.path)
	var recorded []StuckProcess
	if err != nil || json.Unmarshal(data, &recorded) != nil {
		return // no file, or one torn by a crash of the machine, which ended the processes
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.processes = recorded
}

func (l *stuckList) add(processes []StuckProcess) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range processes {
		isSame := func(known StuckProcess) bool { return known.PID == p.PID && known.StartTicks == p.StartTicks }
		if !slices.ContainsFunc(l.processes, isSame) {
			l.processes = append(l.processes, p)
		}
	}
	l.processes = l.processes[max(0, len(l.processes)-maxStuck):]
	data, err := json.Marshal(l.processes)
	if err != nil {
		return err
	}
	return atomicfile.Write(l.path, data, 0o600)
}

// check drops the processes that have exited, and returns the condition that fails the devices of the rest; nil if none is left.
func (l *stuckList) check() *apiv1.Condition {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.processes = slices.DeleteFunc(l.processes, StuckProcess.isGone)
	if len(l.processes) == 0 {
		return nil
	}
	c := &apiv1.Condition{
		Code: codeStuck, Severity: Failed,
		Clears: "the processes exit; repair the driver or file system that they wait for, or reboot the node",
	}
	var reasons []string
	for _, p := range l.processes {
		reasons = append(reasons, fmt.Sprintf("process %d (%s) of step %s waits in the kernel (%s)", p.PID, p.Name, p.Step, p.WaitsIn))
		c.GpuMask = health.UnionOfMasks(c.GpuMask, p.GPUs)
		c.CpuMask = health.UnionOfMasks(c.CpuMask, p.CPUs)
	}
	c.Reason = strings.Join(reasons, "; ")
	return c
}
