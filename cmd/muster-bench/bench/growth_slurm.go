package bench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

// growthSlurmSettings leave Slurm's scheduler at its defaults, and raise its limits above the largest cases.
const growthSlurmSettings = `SelectTypeParameters=CR_Core
MaxJobCount=200000
MaxArraySize=100001
MinJobAge=3600
PartitionName=main Nodes=ALL Default=YES MaxTime=INFINITE State=UP
`

// growthSlurmMemoryMB is the declared memory of a node. CR_Core does not allocate it.
const growthSlurmMemoryMB = 8000

func findSlurm(ctx context.Context, path string) (slurmpeer.Programs, error) {
	programs, err := slurmpeer.FindPrograms(path, slices.Concat(slurmCommands, slurmpeer.Daemons))
	if err != nil {
		return nil, err
	}
	return programs, slurmpeer.CheckPrivileges(ctx)
}

// measureSlurm runs the cells that have a peer. Only their clients are measured.
func (g *growthRun) measureSlurm(ctx context.Context, dir string, c growthCase, size int) (_ map[string]Cost, err error) {
	peer, err := slurmpeer.Start(ctx, slurmpeer.Config{
		Dir: dir, Programs: g.slurm, Env: []string{"PATH=" + g.SlurmPath + ":" + os.Getenv("PATH")},
		Nodes: growthNodes, CPUs: growthCPUs, MemoryMB: growthSlurmMemoryMB, GPUs: growthGPUs, Settings: growthSlurmSettings,
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, peer.Stop()) }()
	shell, err := newGrowthShell(filepath.Join(dir, "work"), g.SlurmPath, peer.Env, size, g.Seed)
	if err != nil {
		return nil, err
	}
	cells := slices.DeleteFunc(slices.Clone(c.Cells), func(cell growthCell) bool { return !cell.Peer })
	costs := map[string]Cost{}
	return costs, shell.runCase(ctx, c.Setup, cells, unobserved, costs)
}
