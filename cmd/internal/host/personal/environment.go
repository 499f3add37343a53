package personal

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

var (
	// slurmPrefixes begin the variables with which Slurm describes a job, and with which users give its commands options.
	slurmPrefixes = []string{"SLURM", "SBATCH_", "SALLOC_", "SRUN_", "SQUEUE_", "SINFO_", "SACCT_", "SCANCEL_", "PMI_", "PMIX_"}
	// slurmAccess are those of them with which its commands reach the controller.
	slurmAccess = []string{"SLURM_CONF", "SLURM_CONF_SERVER", "SLURM_JWT", "SLURM_SACK_SOCKET"}
	// gpuVariables list a task's GPUs. The first that is set counts.
	gpuVariables = []string{"CUDA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "ZE_AFFINITY_MASK", "GPU_DEVICE_ORDINAL"}
	// clusterVariables would point Muster's commands to another cluster.
	clusterVariables = []string{"MUSTER_AGENT_SOCKET", "MUSTER_ROOT", "MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_LOGIN_FILE", "MUSTER_CONTROLLERS", "MUSTER_CA", "MUSTER_CA_FILE"}
)

func environmentWithout(isDropped func(name string) bool) []string {
	return slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return isDropped(name)
	})
}

func isOuterVariable(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.ContainsFunc(slurmPrefixes, hasPrefix) || slices.Contains(gpuVariables, name) || slices.Contains(clusterVariables, name)
}

// innerEnvironment is for everything that belongs to the cluster. With an empty SLURM_CONF, a command of Slurm that a script calls by its
// path fails, instead of acting on a Slurm job with the id of a Muster job.
func (d runDir) innerEnvironment(binDir string) []string {
	path := strings.Join([]string{d.path("bin"), binDir, os.Getenv("PATH")}, string(filepath.ListSeparator))
	kept := environmentWithout(func(name string) bool { return name == "PATH" || isOuterVariable(name) })
	return append(kept, "PATH="+path, "SLURM_CONF="+os.DevNull)
}
