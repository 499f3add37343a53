package srun

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
)

// launcherIgnores are the options that would give a step less than all the job's resources on its nodes.
var launcherIgnores = slices.Concat(gpuNames, cpuNames,
	[]string{"exact", "exclusive", "mem", "mem-per-cpu", "mem-per-gpu", "tres-per-task", "tres-bind", "gpu-bind", "cpu-bind"})

// widenForLauncher applies --external-launcher. The daemon of an MPI launcher starts the ranks itself, so its step has everything
// that the job has on the node, unbound, and blocks no other step.
func (r *run) widenForLauncher(line, env *option.Set) error {
	if !line.Has("external-launcher") && !env.Has("external-launcher") {
		return nil
	}
	for _, name := range launcherIgnores {
		line.Drop(name)
		env.Drop(name)
	}
	if err := line.Add(r.table, "cpu-bind", "none"); err != nil {
		return err
	}
	return line.Add(r.table, "overlap", "")
}

// isLauncherDaemon recognises the daemons of Open MPI, MPICH and Intel MPI, whose older releases do not pass
// --external-launcher. One such task starts all the ranks of its node, so the CPUs of one rank are too few for it.
func isLauncherDaemon(program string) bool {
	return slices.Contains([]string{"orted", "prted", "hydra_pmi_proxy", "hydra_bstrap_proxy", "pmi_proxy"}, path.Base(program))
}
