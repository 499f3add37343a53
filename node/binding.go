package node

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/node/bind"
	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/confine"
)

// binder distributes a step's CPUs and GPUs over its tasks on this node. It never changes.
type binder struct {
	spec     *apiv1.NodeSpec
	topology bind.Topology
	// bindsCPUs is false on a node with declared CPUs, where the masks are computed but not applied.
	bindsCPUs bool
	// hidesGPUs is set if a step can open only its own GPUs, which libraries then number from 0.
	hidesGPUs bool
}

func newBinder(node confine.Node) binder {
	return binder{spec: node.Spec, topology: topologyOf(node.Spec, node.BindCPUs), bindsCPUs: node.BindCPUs, hidesGPUs: node.HidesGPUs()}
}

// layout is what each task of a step here runs and uses, by local id.
type layout struct {
	portions []environ.Portion
	// part is the index of each task's portion.
	part     []int
	args     [][]string
	bindings []environ.Binding
	masks    []notation.Mask
	// lines are for the tasks' standard error.
	lines [][]string
}

// layOut reads what the parts of a step ask for. script is the path of the batch script; empty for other steps.
func (b binder) layOut(order *nodev1.DesiredAttempt, step *nodev1.DesiredStep, script string) (*layout, error) {
	l := &layout{portions: environ.Portions(order, step)}
	for part, p := range l.portions {
		first := len(l.args)
		for _, rank := range p.Ranks {
			args, ok := p.Program(rank)
			if script != "" {
				args, ok = append([]string{script}, p.Args...), true
			}
			if !ok || len(args) == 0 || args[0] == "" {
				return nil, &prepareError{sentence: fmt.Sprintf("the step names no program to run for rank %d", rank), usersFault: true}
			}
			l.args, l.part, l.lines = append(l.args, args), append(l.part, part), append(l.lines, nil)
		}
		if script != "" { // it takes no devices of its own, and may use everything
			l.bindings, l.masks = append(l.bindings, environ.Binding{}), append(l.masks, p.CPUs)
			continue
		}
		if err := b.bindPart(l, p, first); err != nil {
			return nil, userError(err)
		}
	}
	return l, nil
}

// bindPart chooses the devices of the tasks of a part, of which the first has the given local id.
func (b binder) bindPart(l *layout, p environ.Portion, first int) error {
	cpu, err := bind.CPUs(bind.CPURequest{
		Topology: b.topology, CPUs: p.CPUs, Tasks: len(p.Ranks), PerTask: int(p.Resources.GetCpusPerTask()),
		Bind: p.Options.GetCpuBind(), Distribution: p.Options.GetDistribution(), OneThreadPerCore: p.Resources.GetOneThreadPerCore(),
	})
	if err != nil {
		return err
	}
	each, loud, err := bind.GPUs(bind.GPURequest{
		Bind: p.Options.GetGpuBind(), GPUs: p.GPUs.Devices(), Tasks: len(p.Ranks), PerTask: p.GPUsPerTask(), Relative: b.hidesGPUs,
		Near: b.nearGPUs(), CPUs: cpu.Masks,
	})
	if err != nil {
		return err
	}
	for i, rank := range p.Ranks {
		mask := cpu.Masks[i]
		if mask == nil {
			mask = p.CPUs
		}
		l.bindings = append(l.bindings, environ.Binding{CPU: cpu, GPUs: each[i], Some: !slices.Equal(each[i], p.GPUs.Devices())})
		l.masks = append(l.masks, mask)
		who := fmt.Sprintf("%s, task %2d %2d [%%p]", b.spec.GetName(), rank, first+i)
		if cpu.Problems[i] != "" {
			l.lines[first+i] = append(l.lines[first+i], "slurmstepd-"+who+": error: "+cpu.Problems[i])
		}
		if cpu.Verbose {
			done := ""
			if b.bindsCPUs {
				done = " set"
			}
			l.lines[first+i] = append(l.lines[first+i], fmt.Sprintf("cpu-bind=%s - %s: mask %s%s", cpu.Word(), who, bind.Hex(mask), done))
		}
		if loud {
			l.lines[first+i] = append(l.lines[first+i], fmt.Sprintf("gpu-bind - %s: accelerators %s of %s", who,
				notation.MaskOf(each[i]...), notation.Mask(p.GPUs)))
		}
	}
	return nil
}

// own is what the step has on the node, of all parts; memory is that of the job if no part has its own.
func (l *layout) own(order *nodev1.DesiredAttempt) (cpus, gpus notation.Mask, memoryMB uint64) {
	var c, g []int
	whole := false
	for _, p := range l.portions {
		c, g = append(c, p.CPUs.Devices()...), append(g, p.GPUs.Devices()...)
		memoryMB += p.MemoryMB
		whole = whole || p.MemoryMB == 0
	}
	if whole {
		memoryMB = order.GetMemoryMb()
	}
	return notation.MaskOf(c...), notation.MaskOf(g...), memoryMB
}

// reachable are the accelerators that the processes of a step can open; nil if nothing is kept from them.
func (b binder) reachable(gpus notation.Mask) []int {
	if !b.hidesGPUs {
		return nil
	}
	return append([]int{}, gpus.Devices()...)
}

func (b binder) nearGPUs() map[int]notation.Mask {
	near := make(map[int]notation.Mask)
	for _, g := range b.spec.GetGpus() {
		near[int(g.GetIndex())] = g.GetCpuMask()
	}
	return near
}
