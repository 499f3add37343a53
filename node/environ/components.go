package environ

import (
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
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
	all, asks := r.submittedComponents()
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
		if r.runsIn(i, c) {
			own = c
			v.setIf("SLURM_JOB_PARTITION", asks[i].GetComponentPartition())
			v.setIf("SLURM_JOB_NAME", asks[i].GetComponentName())
		}
	}
	v.set("SLURM_JOB_NODELIST", own.GetNodeList())
	v.setNumber("SLURM_JOB_NUM_NODES", CountNodes(own.GetNodeList()))
	v.set("SLURM_JOB_CPUS_PER_NODE", own.GetCpusPerNode())
}

// runsIn reports whether the step belongs to one of submittedComponents.
func (r Request) runsIn(index int, c *nodev1.DesiredComponent) bool {
	if roles := r.Order.GetJob().GetSpec().GetRoles(); index < len(roles) && roles[index].Shared != nil {
		return jobroles.OfStep(r.Order.GetJob().GetSpec(), r.Step.GetStep().GetSpec()) == roles[index]
	}
	nodes, _ := notation.Expand(c.GetNodeList()) // The controllers wrote the list.
	return slices.Contains(nodes, r.Node)
}

// submittedComponents returns what each component has and asks for, as the script has numbered them. A role that shares the nodes
// of another has no component in the job's request any more.
func (r Request) submittedComponents() (all []*nodev1.DesiredComponent, asks []*apiv1.ResourceRequest) {
	spec, placed := r.Order.GetJob().GetSpec(), r.Order.GetComponents()
	if len(spec.GetRoles()) < 2 {
		return placed, spec.GetResources().GetComponents()
	}
	if len(placed) == 0 {
		placed = []*nodev1.DesiredComponent{{
			NodeList: r.Order.GetNodeList(), CpusPerNode: r.Order.GetCpusPerNode(), TasksPerNode: r.Order.GetTasksPerNode(),
			NumTasks: r.Order.GetNumTasks(),
		}}
	}
	for _, role := range spec.Roles {
		if int(role.Component) >= len(placed) {
			return nil, nil
		}
		has, ask := placed[role.Component], jobroles.Request(spec, role)
		if role.Shared != nil {
			has, ask = describeShared(role, has)
		}
		all, asks = append(all, has), append(asks, ask)
	}
	return all, asks
}

// describeShared describes a role on the first nodes of a component as if it had a component of its own.
func describeShared(role *apiv1.JobRole, host *nodev1.DesiredComponent) (*nodev1.DesiredComponent, *apiv1.ResourceRequest) {
	nodes, _ := notation.Expand(host.GetNodeList())
	nodes = nodes[:min(len(nodes), int(role.Shared.Nodes))]
	tasks, cpus := role.Shared.TasksPerNode, role.Shared.CpusPerTask
	onEach := func(count uint32) string { return notation.FoldCounts(slices.Repeat([]uint32{count}, len(nodes))) }
	has := &nodev1.DesiredComponent{
		NodeList: notation.Fold(nodes), CpusPerNode: onEach(tasks * cpus), TasksPerNode: onEach(tasks), NumTasks: tasks * uint32(len(nodes)),
	}
	return has, &apiv1.ResourceRequest{NtasksPerNode: tasks, CpusPerTask: cpus, ComponentName: role.Name}
}
