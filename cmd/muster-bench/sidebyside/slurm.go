package sidebyside

import (
	"context"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

// slurmSettings leave the scheduler, its timers and the saving of state at their defaults. The job limit is above the long queue.
const slurmSettings = `SelectTypeParameters=CR_Core
MaxJobCount=200000
PartitionName=main Nodes=ALL Default=YES MaxTime=INFINITE State=UP
`

// slurmMemoryMB is the declared memory of a node. CR_Core does not allocate it.
const slurmMemoryMB = 8000

func (*slurm) name() string { return "Slurm" }

func (s *slurm) start(ctx context.Context, dir string) (*cluster, error) {
	peer, err := slurmpeer.Start(ctx, slurmpeer.Config{
		Dir: dir, Programs: s.programs, Env: append(neutralEnvironment(), "PATH="+systemPath),
		Nodes: nodeCount, CPUs: cpusPerNode, MemoryMB: slurmMemoryMB, GPUs: gpusPerNode,
		Settings: slurmSettings,
	})
	if err != nil {
		return nil, err
	}
	c := &cluster{commands: s.programs, ownListing: "squeue", env: peer.Env, dir: dir, stop: peer.Stop}
	c.api = slurmAPI{cluster: c, submitter: s.submitter}
	return c, nil
}
