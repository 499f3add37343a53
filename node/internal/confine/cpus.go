package confine

import (
	"os"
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

// CPUNumbers has the machine's number of each of a node's CPUs, which the controllers count from 0. They differ where the agent
// has only a part of the machine, as inside a Slurm job.
type CPUNumbers []int

// CPUNumbers returns those of the node.
func (n Node) CPUNumbers() CPUNumbers {
	numbers := make(CPUNumbers, n.Spec.GetCpus())
	if n.BindCPUs && len(allowedCPUs()) == len(numbers) {
		return allowedCPUs()
	}
	for i := range numbers {
		numbers[i] = i
	}
	return numbers
}

// OnMachine translates a mask of the controllers.
func (numbers CPUNumbers) OnMachine(mask notation.Mask) notation.Mask {
	cpus := mask.Devices()
	for i, cpu := range cpus {
		if cpu < len(numbers) {
			cpus[i] = numbers[cpu]
		}
	}
	return notation.MaskOf(cpus...)
}
