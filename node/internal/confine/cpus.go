package confine

import (
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/proto/notation"
)

// allowedCPUs are those on which the agent may run.
var allowedCPUs = sync.OnceValue(func() (cpus []int) {
	var set unix.CPUSet
	_ = unix.SchedGetaffinity(os.Getpid(), &set) // The set stays empty on a machine with more CPUs than it holds.
	for cpu := 0; len(cpus) < set.Count(); cpu++ {
		if set.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
})

// CPUNumbers has the machine's numbers of each of a node's CPUs, which the controllers count from 0. They differ where the agent
// has only a part of the machine, as inside a Slurm job. A CPU has several on a node that offers its cores as CPUs.
type CPUNumbers [][]int

// CPUNumbers returns those of the node.
func (n Node) CPUNumbers() CPUNumbers {
	numbers := make(CPUNumbers, n.Spec.GetCpus())
	isEachThread := n.BindCPUs && len(allowedCPUs()) == len(numbers)
	if n.BindCPUs && !isEachThread {
		if cores, err := allowedCores(); err == nil && len(cores) == len(numbers) {
			return cores
		}
	}
	for i := range numbers {
		numbers[i] = []int{i}
		if isEachThread {
			numbers[i][0] = allowedCPUs()[i]
		}
	}
	return numbers
}

// ThreadsPerCPU returns how many of the machine's CPUs one of the node's stands for, at least.
func (numbers CPUNumbers) ThreadsPerCPU() int {
	if len(numbers) == 0 {
		return 1
	}
	return len(slices.MinFunc(numbers, func(a, b []int) int { return len(a) - len(b) }))
}

// OnMachine translates a mask of the controllers.
func (numbers CPUNumbers) OnMachine(mask notation.Mask) notation.Mask {
	var cpus []int
	for _, cpu := range mask.Devices() {
		if cpu < len(numbers) {
			cpus = append(cpus, numbers[cpu]...)
		} else {
			cpus = append(cpus, cpu)
		}
	}
	return notation.MaskOf(cpus...)
}
