package scontrol

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// resourceSetters are the keys that change what a pending job requests.
var resourceSetters = map[string]func(*apiv1.ResourceRequest, string) error{
	"numnodes":      setNodeCount,
	"reqnodes":      setNodeCount,
	"numtasks":      setTaskCount,
	"reqprocs":      setTaskCount,
	"taskspernode":  setTasksPerNode,
	"cpuspertask":   setCPUsPerTask,
	"minmemorynode": setMemoryPerNode,
	"minmemorycpu":  setMemoryPerCPU,
	"gres":          setGres,
	"trespernode":   setGres,
	"licenses":      setLicenses,
	"oversubscribe": setOversubscribe,
	"shared":        setOversubscribe,
	"switches":      setSwitches,
	"numcpus":       setCPUCount,
	"reqnodelist":   setRequiredNodes,
	"nodelist":      setRequiredNodes,
	"tresperjob":    gpuSetter(func(r *apiv1.ResourceRequest, count uint32) { r.GpusTotal = count }),
	"trespertask":   gpuSetter(func(r *apiv1.ResourceRequest, count uint32) { r.GpusPerTask = count }),
	"cpuspertres":   gpuSetter(func(r *apiv1.ResourceRequest, count uint32) { r.CpusPerGpu, r.CpusPerTask = count, 0 }),
	"mempertres": gpuSetter(func(r *apiv1.ResourceRequest, mb uint32) {
		r.MemoryPerNodeMb, r.MemoryPerCpuMb, r.MemoryPerGpuMb, r.MemoryAll = 0, 0, uint64(mb), false
	}),
	"mincpusnode": func(r *apiv1.ResourceRequest, text string) (err error) {
		r.MinCpusPerNode, err = value.Count(text, 0)
		return err
	},
	"mintmpdisknode": func(r *apiv1.ResourceRequest, text string) (err error) {
		r.TmpDiskMb, err = value.MemoryMB(text)
		return err
	},
	"prefer": func(r *apiv1.ResourceRequest, text string) error {
		r.Prefer = text
		return nil
	},
	"reqthreads": func(r *apiv1.ResourceRequest, text string) error {
		threads, err := value.Count(text, 0)
		r.OneThreadPerCore = threads == 1
		return err
	},
	"wait-for-switch": func(r *apiv1.ResourceRequest, text string) (err error) {
		r.SwitchesWaitS, err = value.Count(text, 0)
		return err
	},
	"contiguous": func(r *apiv1.ResourceRequest, text string) (err error) {
		r.Contiguous, err = partition.ParseBool(text)
		return err
	},
	"features": func(r *apiv1.ResourceRequest, text string) error {
		r.Constraint = text
		return nil
	},
	"excnodelist": func(r *apiv1.ResourceRequest, text string) (err error) {
		r.Exclude, err = value.Hosts(text)
		return err
	},
}

// jobKeyAlternatives are keys of Slurm that are refused, with what to do instead.
var jobKeyAlternatives = map[string]string{
	"burstbuffer":     "Muster has no burst buffers; stage data in the script",
	"clusters":        "there is one cluster, and no federation",
	"clusterfeatures": "there is one cluster, and no federation",
	"corespec":        "no cores are set aside for a job; lower CPUsPerTask",
	"threadspec":      "no cores are set aside for a job; lower CPUsPerTask",
	"delayboot":       "nodes are not rebooted for a job; use scontrol reboot",
	"reboot":          "nodes are not rebooted for a job; use scontrol reboot",
	"reqcores":        "set MinCPUsNode or Features",
	"reqsockets":      "set MinCPUsNode or Features",
}

// tasksFollowNodes reports whether the task count is only the product of the nodes and the tasks on each.
func tasksFollowNodes(r *apiv1.ResourceRequest) bool { return r.Ntasks == r.NodesMin*r.NtasksPerNode }

func setNodeCount(r *apiv1.ResourceRequest, text string) error {
	low, high, err := value.NodeCount(text)
	if tasksFollowNodes(r) {
		r.Ntasks = 0
		if low == high {
			r.Ntasks = low * r.NtasksPerNode
		}
	}
	r.NodesMin, r.NodesMax = low, high
	return err
}

func setTaskCount(r *apiv1.ResourceRequest, text string) (err error) {
	r.Ntasks, err = value.Count(text, 1)
	return err
}

func setTasksPerNode(r *apiv1.ResourceRequest, text string) error {
	count, err := value.Count(text, 1)
	if r.Ntasks != 0 && tasksFollowNodes(r) {
		r.Ntasks = r.NodesMin * count
	}
	r.NtasksPerNode = count
	return err
}

func setCPUsPerTask(r *apiv1.ResourceRequest, text string) (err error) {
	r.CpusPerGpu = 0
	r.CpusPerTask, err = value.Count(text, 1)
	return err
}

func setMemoryPerNode(r *apiv1.ResourceRequest, text string) error {
	mb, err := value.MemoryMB(text)
	r.MemoryPerNodeMb, r.MemoryPerCpuMb, r.MemoryPerGpuMb, r.MemoryAll = mb, 0, 0, mb == 0
	return err
}

func setMemoryPerCPU(r *apiv1.ResourceRequest, text string) error {
	mb, err := value.MemoryMB(text)
	r.MemoryPerNodeMb, r.MemoryPerCpuMb, r.MemoryPerGpuMb, r.MemoryAll = 0, mb, 0, mb == 0
	return err
}

// setGres stores GPUs of one type as GPUs per node, as sbatch --gres does.
func setGres(r *apiv1.ResourceRequest, text string) error {
	list, err := value.GresList(text)
	if err != nil {
		return err
	}
	r.Gres, r.GpusPerNode, r.GpusOption = list, 0, ""
	if r.GpusTotal == 0 && r.GpusPerTask == 0 {
		r.GpuType = ""
	}
	isGPU := func(g *apiv1.GresRequest) bool { return g.Name == "gpu" }
	if i := slices.IndexFunc(list, isGPU); i >= 0 && !slices.ContainsFunc(list[i+1:], isGPU) {
		r.GpusPerNode, r.GpusOption = list[i].Count, "gres"
		if list[i].Type != "" {
			r.GpuType = list[i].Type
		}
		r.Gres = slices.Delete(list, i, i+1)
	}
	return nil
}

func setLicenses(r *apiv1.ResourceRequest, text string) (err error) {
	r.Licenses, err = submit.Licenses(text)
	return err
}

func setOversubscribe(r *apiv1.ResourceRequest, text string) error {
	allowed, err := partition.ParseBool(text)
	r.Oversubscribe, r.Exclusive = allowed, !allowed
	return err
}

func setSwitches(r *apiv1.ResourceRequest, text string) (err error) {
	count, wait, hasWait := strings.Cut(text, "@")
	var waitErr error
	if hasWait {
		r.SwitchesWaitS, waitErr = value.Wait(wait)
	}
	r.Switches, err = value.Count(count, 0)
	return errors.Join(err, waitErr)
}

func setRequiredNodes(r *apiv1.ResourceRequest, text string) (err error) {
	r.NodeList, err = value.Hosts(text)
	return err
}

// setCPUCount reads "MIN[-MAX]", and gives each task an equal share of the minimum, rounded up.
func setCPUCount(r *apiv1.ResourceRequest, text string) error {
	total, _, err := value.NodeCount(text)
	if err != nil {
		return err
	}
	tasks := cmp.Or(uint64(r.Ntasks), uint64(max(1, r.NodesMin))*uint64(max(1, r.NtasksPerNode)))
	if uint64(total) < tasks {
		return fmt.Errorf("%d tasks need more CPUs; lower NumTasks too", tasks)
	}
	r.CpusPerTask, r.CpusPerGpu = uint32((uint64(total)+tasks-1)/tasks), 0
	return nil
}

// gpuSetter reads "gres/gpu[:TYPE]:NUMBER". An empty text sets 0.
func gpuSetter(set func(*apiv1.ResourceRequest, uint32)) func(*apiv1.ResourceRequest, string) error {
	return func(r *apiv1.ResourceRequest, text string) error {
		list, err := value.GresList(text)
		switch {
		case err != nil:
			return err
		case len(list) == 0:
			set(r, 0)
		case len(list) > 1 || list[0].Name != "gpu":
			return errors.New("only gres/gpu can be given; set other resources with Gres")
		default:
			set(r, list[0].Count)
			r.GpuType = cmp.Or(list[0].Type, r.GpuType)
		}
		return nil
	}
}
