package binding

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/node/bind"
	"github.com/muster-hpc/muster/node/internal/confine"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TopologyOf is where the CPUs of a node are: as the machine says if they are its own, otherwise as the declaration has them.
func TopologyOf(spec *apiv1.NodeSpec, detected bool) bind.Topology {
	if detected {
		if t, err := places("/sys/devices/system/cpu", confine.Node{Spec: spec, BindCPUs: true}.CPUNumbers()); err == nil {
			return t
		}
	}
	return bind.Regular(spec.GetCpus(), spec.GetSockets(), spec.GetCoresPerSocket(), spec.GetThreadsPerCore())
}

// renumber indexes a node's topology by the machine's numbers, which users' masks and the kernel use.
func renumber(t bind.Topology, cpus confine.CPUNumbers) (onMachine bind.Topology) {
	for i, threads := range cpus {
		for _, cpu := range threads {
			onMachine = append(onMachine, make(bind.Topology, max(0, cpu+1-len(onMachine)))...)
			onMachine[cpu] = t[i]
		}
	}
	return onMachine
}

// places reads the socket and core of each CPU below a sysfs folder.
func places(root string, cpus confine.CPUNumbers) (bind.Topology, error) {
	t := make(bind.Topology, len(cpus))
	coreNumbers := make(map[[2]int]int)
	for i, threads := range cpus {
		cpu := threads[0]
		var at [2]int
		for k, name := range []string{"physical_package_id", "core_id"} {
			b, err := os.ReadFile(filepath.Join(root, "cpu"+strconv.Itoa(cpu), "topology", name))
			if err != nil {
				return nil, fmt.Errorf("read where CPU %d is: %w", cpu, err)
			}
			if at[k], err = strconv.Atoi(strings.TrimSpace(string(b))); err != nil {
				return nil, fmt.Errorf("read where CPU %d is: %w", cpu, err)
			}
		}
		number, known := coreNumbers[at]
		if !known {
			number = len(coreNumbers)
			coreNumbers[at] = number
		}
		t[i] = bind.Place{Socket: max(at[0], 0), Core: number} // a machine that does not know its sockets says -1
	}
	return t, nil
}
