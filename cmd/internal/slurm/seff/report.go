package seff

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// usage is what the steps of a job used.
type usage struct {
	measured bool
	cpuMs    uint64
	// peakKB is the memory of the largest step: the sum of its tasks' peaks.
	peakKB uint64
}

func sumUsage(job *apiv1.Job, steps []*apiv1.Step) usage {
	var sum usage
	for _, step := range steps {
		used := step.GetUsage()
		if used == nil || step.GetJobId() != job.GetId() {
			continue
		}
		sum.measured = true
		sum.cpuMs += used.GetUserMs() + used.GetSystemMs()
		sum.peakKB = max(sum.peakKB, used.GetTotalRssKb())
	}
	return sum
}

func describeJob(row *record.Row, steps []*apiv1.Step) string {
	status := row.Job.GetStatus()
	ended := value.Ended(status.GetState())
	out := &strings.Builder{}
	fmt.Fprintf(out, "Job ID: %s\n", cmp.Or(row.Component, row.ID()))
	if status.GetArrayJobId() != 0 {
		fmt.Fprintf(out, "Array Job ID: %d_%s\n", status.GetArrayJobId(), status.GetArrayIndexes())
	}
	fmt.Fprintf(out, "Cluster: %s\n", row.View.Cluster)
	fmt.Fprintf(out, "User/Group: %s/%s\n", notation.Printable(row.User()), notation.Printable(row.Group()))
	fmt.Fprintf(out, "State: %s", row.State().Word)
	if ended {
		fmt.Fprintf(out, " (exit code %d)", status.GetExitCode())
	}
	if row.CPUs() == 1 {
		fmt.Fprint(out, "\nCores: 1\n")
	} else {
		fmt.Fprintf(out, "\nNodes: %d\nCores per node: %d\n", row.Nodes(), row.CPUs()/max(1, row.Nodes()))
	}
	if row.Pending() {
		fmt.Fprintln(out, "Efficiency not available for jobs in the PENDING state.")
		return out.String()
	}
	used := sumUsage(row.Job, steps)
	if !used.measured {
		fmt.Fprintf(out, "Job Wall-clock time: %s\n", value.Padded(row.Used()))
		fmt.Fprintln(out, "Efficiency not available: no step has ended on a node with cgroup accounting. For running steps use sstat.")
		return out.String()
	}
	writeEfficiency(out, row, used)
	if !ended {
		fmt.Fprintln(out, "WARNING: the job is still running, and only the steps that have ended are counted.")
	}
	return out.String()
}

func writeEfficiency(out *strings.Builder, row *record.Row, used usage) {
	coreSeconds := row.Used() * int64(row.CPUs())
	fmt.Fprintf(out, "CPU Utilized: %s\n", value.Padded(int64(used.cpuMs/1000)))
	fmt.Fprintf(out, "CPU Efficiency: %.2f%% of %s core-walltime\n", percent(used.cpuMs, uint64(coreSeconds)*1000), value.Padded(coreSeconds))
	fmt.Fprintf(out, "Job Wall-clock time: %s\n", value.Padded(row.Used()))
	fmt.Fprintf(out, "Memory Utilized: %s\n", formatKB(used.peakKB))
	allocatedKB := row.Job.GetStatus().GetMemoryMb() * 1024
	if allocatedKB == 0 {
		fmt.Fprintln(out, "Memory Efficiency: not available, because the job requested no memory")
		return
	}
	share := formatKB(allocatedKB/uint64(max(1, row.Nodes()))) + "/node"
	if perCPU := row.Job.GetSpec().GetResources().GetMemoryPerCpuMb(); perCPU > 0 {
		share = formatKB(perCPU*1024) + "/core"
	}
	fmt.Fprintf(out, "Memory Efficiency: %.2f%% of %s (%s)\n", percent(used.peakKB, allocatedKB), formatKB(allocatedKB), share)
}

func percent(part, whole uint64) float64 {
	if whole == 0 {
		return 0
	}
	return 100 * float64(part) / float64(whole)
}

func formatKB(kb uint64) string {
	amount, units := float64(kb)/1024, "MGTP"
	for amount >= 1024 && len(units) > 1 {
		amount, units = amount/1024, units[1:]
	}
	return fmt.Sprintf("%.2f %cB", amount, units[0])
}
