package sacct

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// GPUs are measured for a whole attempt. Its energy is shown with the allocation. Slurm has TRESUsageIn only for steps, so the
// attempt's first step, usually the batch script, stands for all of them.

// showsGPUUsage tells whether an item of --format may be a column that needs the attempts, which cost one call for each job.
func showsGPUUsage(item string) bool {
	name, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(item)), "%")
	isAbbreviated := func(column string) bool { return strings.HasPrefix(column, name) }
	columns := []string{"consumedenergyraw", "tresusageinave", "tresusageinmax", "tresusageinmin", "tresusageintot"}
	return name == "all" || name != "" && slices.ContainsFunc(columns, isAbbreviated)
}

// gpuUsageOf returns nil if the attempt's GPUs were not measured.
func gpuUsageOf(attempts []*apiv1.Attempt, number uint32) *apiv1.GpuUsage {
	for _, attempt := range attempts {
		if attempt.Number == number {
			return attempt.GpuUsage
		}
	}
	return nil
}

func (l *line) rawEnergy() string { return strconv.FormatUint(l.gpuUsage.GetEnergyJ(), 10) }

// energy writes joules in units of 1,000, as Slurm does.
func (l *line) energy() string {
	amount, unit := float64(l.gpuUsage.GetEnergyJ()), ""
	for i := 0; amount >= 1000 && i < len(unitLetters); i++ {
		amount, unit = amount/1000, unitLetters[i:i+1]
	}
	if l.noconvert || unit == "" {
		return l.rawEnergy()
	}
	return strings.TrimSuffix(fmt.Sprintf("%.2f", amount), ".00") + unit
}

// statistic is how a TRESUsageIn column combines the tasks of a step.
type statistic int

const (
	averageOfTasks statistic = iota
	maxOfTasks
	sumOfTasks
)

// withGPUs adds to a TRES list what is known of the GPUs. As in Slurm, a task's gres/gpuutil is the sum of its GPUs' percentages.
func withGPUs(of statistic, others func(*line) string) func(*line) string {
	return func(l *line) string {
		usage := l.gpuUsage
		if l.Step == nil || usage == nil {
			return others(l)
		}
		items := value.Items(others(l))
		gpus, tasks := l.Job.GetStatus().GetNumGpus(), uint64(cmp.Or(l.Step.GetNumTasks(), 1))
		if of == maxOfTasks || gpus == 1 && tasks == 1 {
			items = append(items, "gres/gpumem="+l.kilobytes(usage.MaxMemoryMb<<10))
		}
		if of == sumOfTasks {
			tasks = 1
		}
		if of != maxOfTasks || tasks == 1 {
			items = append(items, fmt.Sprint("energy=", usage.EnergyJ/tasks))
			if usage.SampledMs > 0 {
				percent := 100 * float64(usage.BusyMs) / float64(usage.SampledMs) * float64(gpus) / float64(tasks)
				items = append(items, fmt.Sprint("gres/gpuutil=", uint64(math.Round(percent))))
			}
		}
		slices.Sort(items)
		return strings.Join(items, ",")
	}
}
