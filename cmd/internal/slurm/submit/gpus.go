package submit

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// gpuCount is "[TYPE:]N".
type gpuCount struct {
	kind  string
	count uint32
}

// slurmGPUs also accepts a type alone, which means one GPU.
func slurmGPUs(a argument) (gpuCount, error) {
	kind, count, err := value.GPUs(a.text)
	return gpuCount{kind, count}, err
}

// countedGPUs requires the number.
func countedGPUs(a argument) (gpuCount, error) {
	gpus, err := slurmGPUs(a)
	isTypeAlone := gpus.kind != "" && len(gpus.kind) == len(a.text)
	if isTypeAlone {
		return gpuCount{}, value.ErrInvalid
	}
	return gpus, err
}

// numberOrCountedGPUs reads a bare number like any other number of a muster flag.
func numberOrCountedGPUs(a argument) (gpuCount, error) {
	if count, err := Unsigned(a.text); err == nil {
		return gpuCount{count: count}, nil
	}
	return countedGPUs(a)
}

// storeGPUs makes the setter of a GPU option. All GPU options of a job share one type.
func storeGPUs(parse parser[gpuCount], assign func(r *apiv1.ResourceRequest, count uint32) error) setter {
	return func(a argument) error {
		gpus, err := parse(a)
		if err != nil {
			return err
		}
		r := a.job.Resources
		if err := assign(r, gpus.count); err != nil {
			return err
		}
		if gpus.kind == "" {
			return nil
		}
		if r.GpuType != "" && r.GpuType != gpus.kind {
			return refused("--%s asks for GPUs of type %s, another option for type %s: a job has one type, or several in --gres", a.name, gpus.kind, r.GpuType)
		}
		r.GpuType = gpus.kind
		return nil
	}
}

// orGPUList lets --gpus and --gpus-per-node take several types. Every node then gets the same of each, as with --gres.
func orGPUList(setOne setter) setter {
	return func(a argument) error {
		if !strings.Contains(a.text, ",") {
			return setOne(a)
		}
		r, nodes := a.job.Resources, uint32(1)
		if a.name == "gpus" {
			nodes = max(r.NodesMin, 1)
			r.NodesMin, r.NodesMax = nodes, nodes
		}
		for item := range strings.SplitSeq(a.text, ",") {
			kind, count, err := value.GPUs(item)
			if err != nil {
				return err
			}
			if count%nodes != 0 {
				return refused("--gpus=%s: %d nodes cannot have equal parts of each type; use a component for each type: --gpus=A : --gpus=B", a.text, nodes)
			}
			r.Gres = append(r.Gres, &apiv1.GresRequest{Name: "gpu", Type: kind, Count: count / nodes})
		}
		return nil
	}
}

func assignGPUsPerNode(r *apiv1.ResourceRequest, count uint32) error {
	if r.GpusPerNode > 0 && r.GpusPerNode != count {
		return refused("--gres asks for %d GPUs on each node, --gpus-per-node for %d", r.GpusPerNode, count)
	}
	r.GpusPerNode = count
	r.GpusOption = ""
	if count > 0 {
		r.GpusOption = "gpus-per-node"
	}
	return nil
}

// setGPUsPerSocket asks for the GPUs of all the sockets of a node.
func setGPUsPerSocket(a argument) error {
	sockets, err := value.Count(a.job.options.Text("sockets-per-node"), 1)
	if err != nil {
		return refused("--gpus-per-socket needs --sockets-per-node; or use --gpus-per-node")
	}
	return storeGPUs(slurmGPUs, func(r *apiv1.ResourceRequest, count uint32) error {
		return assignGPUsPerNode(r, saturatedProduct(count, sockets))
	})(a)
}

// gresRequest is the value of --gres.
type gresRequest struct {
	list []*apiv1.GresRequest
	// gpusPerNode are GPUs that were taken out of the list.
	gpusPerNode gpuCount
}

func gresList(a argument) (gresRequest, error) {
	list, err := value.GresList(a.text)
	if err != nil {
		return gresRequest{}, malformed(CodeRefused, "%v", err)
	}
	return gresRequest{list: list}, nil
}

// gresListAndGPUs treats GPUs of a single type as --gpus-per-node, so that they combine with the other GPU options as in Slurm.
func gresListAndGPUs(a argument) (gresRequest, error) {
	gres, err := gresList(a)
	first := slices.IndexFunc(gres.list, isGPU)
	if first < 0 || slices.ContainsFunc(gres.list[first+1:], isGPU) {
		return gres, err
	}
	gres.gpusPerNode = gpuCount{gres.list[first].Type, gres.list[first].Count}
	gres.list = slices.Delete(gres.list, first, first+1)
	return gres, nil
}

func assignGres(j *job, gres gresRequest) {
	r := j.Resources
	r.Gres = gres.list
	r.GpusPerNode = gres.gpusPerNode.count
	r.GpuType = gres.gpusPerNode.kind
	if r.GpusPerNode > 0 {
		r.GpusOption = "gres"
	}
}

func isGPU(g *apiv1.GresRequest) bool { return g.GetName() == "gpu" }

// RequestsGPUs reports whether a request asks for at least one GPU.
func RequestsGPUs(r *apiv1.ResourceRequest) bool {
	if max(r.GetGpusPerNode(), r.GetGpusTotal(), r.GetGpusPerTask(), r.GetNtasksPerGpu()) > 0 {
		return true
	}
	return slices.ContainsFunc(r.GetGres(), func(g *apiv1.GresRequest) bool { return isGPU(g) && g.GetCount() > 0 })
}

// NoGres tells whether the options ask a step for no device at all, where it would get those of its job: --gres=none, or no GPU by any of
// the options that ask for some (--gres=gpu:0, --gpus=0) and nothing else.
func NoGres(o *option.Set) bool {
	asked := false
	if v, ok := o.Get("gres"); ok {
		list, err := value.GresList(v.Text)
		if err != nil || slices.ContainsFunc(list, func(g *apiv1.GresRequest) bool { return g.Count > 0 }) {
			return false
		}
		asked = true
	}
	for _, name := range []string{"gpus", "gpus-per-node", "gpus-per-task"} {
		if v, ok := o.Get(name); ok {
			if _, n, err := value.GPUs(v.Text); err != nil || n > 0 {
				return false
			}
			asked = true
		}
	}
	return asked
}
