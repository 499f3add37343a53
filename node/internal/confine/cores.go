package confine

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
)

// allowedCores has the hardware threads of each core on which the agent may run.
var allowedCores = sync.OnceValues(func() ([][]int, error) { return groupByCore("/sys/devices/system/cpu", allowedCPUs()) })

// CountCores returns the number of cores on which the agent may run.
func CountCores() (int, error) {
	cores, err := allowedCores()
	return len(cores), err
}

// groupByCore reads which CPUs are threads of one core, below a sysfs folder. Cores are in the order of their first threads.
func groupByCore(root string, cpus []int) (cores [][]int, _ error) {
	places := map[string]int{}
	for _, cpu := range cpus {
		text, err := os.ReadFile(filepath.Join(root, "cpu"+strconv.Itoa(cpu), "topology", "thread_siblings_list"))
		if err != nil {
			return nil, fmt.Errorf("read the core of CPU %d: %w", cpu, err)
		}
		siblings := strings.TrimSpace(string(text))
		if _, isKnown := places[siblings]; !isKnown {
			places[siblings] = len(cores)
			cores = append(cores, nil)
		}
		cores[places[siblings]] = append(cores[places[siblings]], cpu)
	}
	return cores, nil
}
