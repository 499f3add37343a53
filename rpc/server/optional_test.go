package server

import (
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/gpuuse"
	"github.com/muster-hpc/muster/rpc/internal/joblog"
	"github.com/muster-hpc/muster/sched/control"
)

// A Config whose parts lack one of these interfaces still compiles, so the real types are checked here. cmd/muster-controller checks
// the exported interfaces and its wrappers, and the tests of core and agents their own.
var (
	_ loadSource     = (*control.Control)(nil)
	_ movableReplica = (*replica.Replica)(nil)
	_ gpuuse.Agents  = (*client.Peers)(nil)
	_ joblog.Agents  = (*client.Peers)(nil)
)
