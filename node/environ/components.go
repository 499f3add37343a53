package environ

import (
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/notation"
)

// ofComponent is in the names of variables about one component of a heterogeneous job: SLURM_NTASKS_HET_GROUP_1.
const ofComponent = "_HET_GROUP_"

// components sets what each component of a heterogeneous job has.
func (r Request) components(v *vars) {
	for name := range v.at { // Those of the job in which this one was submitted, or of the batch step.
		if strings.HasPrefix(name, "SLURM_") && strings.Contains(name, ofComponent) {
			v.unset(name)
		}
	}
	all, asks := r.Order.GetComponents(), r.Order.GetJob().GetSpec().GetResources().GetComponents()
	if len(all) == 0 || len(all) != len(asks) {
		return
	}
	v.setNumber("SLURM_HET_SIZE", uint64(len(all)))
	for i, c := range all {
		suffix := ofComponent + strconv.Itoa(i)
		for _, name := range []string{"SLURM_JOB_ACCOUNT", "SLURM_JOB_ID", "SLURM_JOB_NAME", "SLURM_JOB_PARTITION", "SLURM_JOB_QOS"} {
			v.setIf(name+suffix, v.get(name))
		}
		v.setIf("SLURM_JOB_PARTITION"+suffix, asks[i].GetComponentPartition())
		v.setIf("SLURM_JOB_NAME"+suffix, asks[i].GetComponentName())
		number := func(name string, n uint64) { v.setPositive(name+suffix, n) }
		v.set("SLURM_JOB_NODELIST"+suffix, c.GetNodeList())
		v.set("SLURM_JOB_CPUS_PER_NODE"+suffix, c.GetCpusPerNode())
		v.set("SLURM_TASKS_PER_NODE"+suffix, c.GetTasksPerNode())
		number("SLURM_JOB_NUM_NODES", CountNodes(c.GetNodeList()))
		number("SLURM_NTASKS", uint64(c.GetNumTasks()))
		number("SLURM_NPROCS", uint64(c.GetNumTasks()))
		number("SLURM_CPUS_PER_TASK", uint64(asks[i].GetCpusPerTask()))
		if asks[i].GetOneThreadPerCore() {
			number("SLURM_THREADS_PER_CORE", 1)
		}
		number("SLURM_NTASKS_PER_NODE", uint64(asks[i].GetNtasksPerNode()))
		number("SLURM_GPUS_PER_TASK", uint64(asks[i].GetGpusPerTask()))
		number("SLURM_MEM_PER_NODE", asks[i].GetMemoryPerNodeMb())
		number("SLURM_MEM_PER_CPU", asks[i].GetMemoryPerCpuMb())
		number("SLURM_MEM_PER_GPU", asks[i].GetMemoryPerGpuMb())
		number("SLURM_GPUS", uint64(asks[i].GetGpusTotal()))
	}
	own := all[0]
	for i, c := range all {
		if nodes, _ := notation.Expand(c.GetNodeList()); slices.Contains(nodes, r.Node) { // The controllers wrote the list.
			own = c
			v.setIf("SLURM_JOB_PARTITION", asks[i].GetComponentPartition())
			v.setIf("SLURM_JOB_NAME", asks[i].GetComponentName())
		}
	}
	v.set("SLURM_JOB_NODELIST", own.GetNodeList())
	v.setNumber("SLURM_JOB_NUM_NODES", CountNodes(own.GetNodeList()))
	v.set("SLURM_JOB_CPUS_PER_NODE", own.GetCpusPerNode())
}
