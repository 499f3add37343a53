package dev

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/config"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// poolName is the name of the pool that Options.Pool makes.
	poolName = "pool"
	// loginName is the name of the agent that authenticates users in a cluster without fixed nodes.
	loginName = "login"
	// poolBootTimeoutS is ample for starting processes on a busy machine.
	poolBootTimeoutS = 60
	// maxIdleTime keeps the number of seconds within the configuration's field.
	maxIdleTime = 365 * 24 * time.Hour
)

// poolMachine marks an agent process that the local provider started.
type poolMachine struct {
	Pool    string `json:"pool"`
	Request uint64 `json:"request"`
	// Hardware has the agent's flags for the pool's shape.
	Hardware []string `json:"hardware"`
	// LogOffset is where this machine's output begins; earlier machines of the node wrote to the same log.
	LogOffset int64 `json:"log_offset,omitempty"`
}

func (m *poolMachine) belongsTo(pool *apiv1.NodePool) bool {
	return m != nil && m.Pool == pool.GetName()
}

// hasPools reports whether the cluster begins with a pool, and so needs no fixed node.
func (o *Options) hasPools() bool {
	return o.Pool > 0 || len(o.Configuration.GetNodePools()) > 0
}

func (o *Options) checkPool() error {
	switch {
	case o.Pool < 0 || o.Pool > mostNodes:
		return fmt.Errorf("--pool is %d; it must be between 0 and %d", o.Pool, mostNodes)
	case o.IdleTime != 0 && o.Pool == 0:
		return errors.New("--idle-time needs --pool")
	case o.IdleTime < 0 || o.IdleTime > maxIdleTime || o.IdleTime%time.Second != 0:
		return fmt.Errorf("--idle-time %v: use whole seconds, at most a year", o.IdleTime)
	}
	return nil
}

// localPool is the pool that Options.Pool asks for, with the hardware of the other nodes.
func (o *Options) localPool() *apiv1.NodePool {
	memoryMB, _ := config.ParseMemory(o.Memory) // complete has checked it
	shape := &apiv1.NodeShape{Cpus: uint32(o.CPUs), ThreadsPerCore: uint32(o.Threads), MemoryMb: memoryMB, Gpus: uint32(o.GPUs)}
	if o.GPUs > 0 {
		shape.GpuType = o.GPUType
	}
	return &apiv1.NodePool{
		Name: poolName, Nodes: fmt.Sprintf("p[1-%d]", o.Pool), Shape: shape, MaxNodes: uint32(o.Pool),
		IdleTimeS: uint32(o.IdleTime / time.Second), BootTimeoutS: poolBootTimeoutS,
		Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
	}
}

// declareHardware returns the flags with which an agent has a shape.
func declareHardware(shape *apiv1.NodeShape) []string {
	flags := []string{"--cpus", fmt.Sprint(shape.GetCpus()), "--memory", fmt.Sprintf("%dM", shape.GetMemoryMb()), "--gpus", fmt.Sprint(shape.GetGpus())}
	addIfSet := func(flag, value string) {
		if value != "" {
			flags = append(flags, flag, value)
		}
	}
	addIfSet("--gpu-type", shape.GetGpuType())
	addIfSet("--features", strings.Join(shape.GetFeatures(), ","))
	addIfSet("--block", shape.GetBlock())
	if threads := shape.GetThreadsPerCore(); threads > 1 {
		flags = append(flags, "--threads-per-core", strconv.Itoa(int(threads)))
	}
	for _, gres := range shape.GetGres() {
		name := strings.TrimSuffix(gres.GetName()+":"+gres.GetType(), ":")
		flags = append(flags, "--gres", fmt.Sprintf("%s=%d", name, gres.GetCount()))
	}
	return flags
}

// removeMachines kills machines of pools with all their processes, and forgets them. The lock must be held.
func (c *Cluster) removeMachines(s *state, machines []*process) error {
	if len(machines) == 0 {
		return nil
	}
	machines = slices.Clone(machines)
	var places []place
	for _, p := range machines {
		places = append(places, c.places(s, p)...)
	}
	if err := stopStandIns(places); err != nil {
		return err
	}
	for _, p := range machines {
		if _, err := send(p.Pid, p.Start, syscall.SIGKILL); err != nil {
			return err
		}
	}
	if _, err := killTree(places); err != nil {
		return err
	}
	for _, p := range machines {
		if err := awaitEnd(p.Pid, p.Start, killWait); err != nil {
			return err
		}
		if err := os.RemoveAll(filepath.Join(c.dir, p.Name)); err != nil {
			return fmt.Errorf("delete the directory of %s: %w", p.Name, err)
		}
	}
	s.Processes = slices.DeleteFunc(s.Processes, func(p *process) bool { return slices.Contains(machines, p) })
	return s.save(c.dir)
}

// poolMachines returns the agent processes that the local provider started.
func (s *state) poolMachines() []*process {
	return slices.DeleteFunc(s.agents(), func(p *process) bool { return p.Machine == nil })
}

// fixedAgents returns the agent processes that `muster dev up` starts.
func (s *state) fixedAgents() []*process {
	return slices.DeleteFunc(s.agents(), func(p *process) bool { return p.Machine != nil })
}
