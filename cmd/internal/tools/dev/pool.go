package dev

import (
	"errors"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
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

// hasPools reports whether the cluster begins with a pool, and so needs no fixed node.
func (o *Options) hasPools() bool {
	return o.Pool > 0 || len(o.Configuration.GetNodePools()) > 0
}

func (o *Options) checkPool() error {
	switch {
	case o.Pool < 0 || o.Pool > localcluster.MaxNodes:
		return fmt.Errorf("--pool is %d; it must be between 0 and %d", o.Pool, localcluster.MaxNodes)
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
