package srun

import (
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
)

// mpiKinds is the answer to --mpi=list.
const mpiKinds = "MPI plugin types are...\n\tnone\n\tpmi2\n\tpmix\nspecific pmix plugin versions available: pmix_v3,pmix_v4,pmix_v5\n"

func listsMPI(line *option.Set) bool { return line.Text("mpi") == "list" }

// secretVariable carries what the nodes of an MPI step know each other by. It travels with the environment, which nobody
// but the step's owner and its nodes can read; the tasks do not get it.
const secretVariable = "MUSTER_PMI_SECRET"

// readMPI reads which process management interface the tasks want. Without one, the nodes apply the site's default.
func (r *run) readMPI() error {
	switch kind := r.options.Text("mpi"); kind {
	case "":
		if r.isInteractiveShell() {
			r.spec.TaskOptions.Mpi = "none"
		}
	case "none", "pmi2":
		r.spec.TaskOptions.Mpi = kind
	case "pmix", "pmix_v2", "pmix_v3", "pmix_v4", "pmix_v5": // client and server agree on the version
		r.spec.TaskOptions.Mpi = "pmix"
	default:
		return refused("Invalid MPI type '%s', --mpi=list for acceptable types", kind)
	}
	return nil
}

// needsMPISecret reports whether the step may use MPI on several nodes. Other steps get no secret, so that the steps of a job
// keep sharing one stored environment.
func (r *run) needsMPISecret() bool {
	if kind := r.spec.GetTaskOptions().GetMpi(); kind != "" {
		return kind != "none"
	}
	if len(r.parts) > 0 {
		return true
	}
	ask := r.spec.GetResources()
	if ask.GetNodesMax() == 1 || ask.GetNtasks() == 1 {
		return false
	}
	if r.job != 0 {
		return true
	}
	tasks, _ := submit.RankCount(ask)
	return tasks > 1 || ask.GetNodesMax() > 1 || len(ask.GetNodeList()) > 1 || submit.RequestsGPUs(ask)
}
