package nodes

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
)

// severityWord writes what a condition means for work.
func severityWord(s apiv1.ConditionSeverity) string {
	return notation.EnumWord(s)
}

// marks are what is to be known of a node besides its state: "degraded", "untested", "drain withheld".
func marks(n *apiv1.Node) []string {
	var list []string
	if mark := rebootMark(n); mark != "" {
		list = append(list, mark)
	}
	list = append(list, powerMarks(n)...)
	if n.Shortfall != nil {
		list = append(list, "less hardware")
	}
	if n.Untested {
		list = append(list, "health check pending")
	}
	if n.HealthDrainWithheld {
		list = append(list, "drain withheld")
	}
	if slices.ContainsFunc(n.Conditions, func(c *apiv1.Condition) bool {
		return c.Severity == apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED
	}) {
		list = append(list, "degraded")
	}
	return list
}

// nodeReason is why a node is as it is; if nobody drained it, the worst that was found there.
func nodeReason(n *apiv1.Node) string {
	switch {
	case n.Reason != "":
		return n.Reason
	case n.Reboot.GetReason() != "":
		return n.Reboot.Reason
	case len(n.Conditions) == 0 && n.Untested && len(n.Faults) > 0:
		return n.Faults[len(n.Faults)-1].Sentence
	case len(n.Conditions) == 0:
		return ""
	}
	worst := slices.MaxFunc(n.Conditions, func(a, b *apiv1.Condition) int { return int(a.Severity) - int(b.Severity) })
	if worst.Severity == apiv1.ConditionSeverity_CONDITION_SEVERITY_INFO {
		return ""
	}
	return worst.Owner + ": " + worst.Reason
}

// gpuCounts writes accelerators in use, by type, and how many are out of use: "3/8 h100, 1 unusable".
func gpuCounts(n *apiv1.Node) string {
	total := nodestatus.CountGPUs(n)
	var types []string
	for _, g := range n.Spec.Gpus {
		if nodestatus.IsPresent(g) && !slices.Contains(types, g.Type) {
			types = append(types, g.Type)
		}
	}
	if total == 0 {
		return ""
	}
	text := fmt.Sprintf("%d/%d %s", notation.Mask(n.GpusAllocatedMask).Count(), total, strings.Join(types, "+"))
	if bad := notation.Mask(n.GpusUnusableMask).Count(); bad > 0 {
		text += fmt.Sprintf(", %d unusable", bad)
	}
	return text
}

// writeDevices writes a table of the accelerators that are known, and of other devices.
func writeDevices(a *cli.App, n *apiv1.Node) {
	if slices.ContainsFunc(n.Spec.Gpus, func(g *apiv1.Gpu) bool { return g.Uuid != "" }) {
		t := cli.Table{Header: []string{"GPU", "TYPE", "MEMORY", "PCI", "NUMA", "CPUS", "NVLINKS", "USE", "UUID"}}
		for _, g := range n.Spec.Gpus {
			t.Add(gpuRow(n, g)...)
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
	if len(n.Spec.Gres) > 0 {
		t := cli.Table{Header: []string{"DEVICE", "TYPE", "COUNT", "ALLOCATED", "FILES"}, Right: map[int]bool{2: true}}
		for _, g := range n.Spec.Gres {
			used := ""
			for _, s := range n.GresAllocated {
				if s.Name == g.Name {
					used = notation.Mask(s.Mask).String()
				}
			}
			t.Add(g.Name, g.Type, fmt.Sprint(g.Count), used, notation.Fold(g.DeviceFiles))
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
}

func gpuRow(n *apiv1.Node, g *apiv1.Gpu) []string {
	use := "free"
	switch i := int(g.Index); {
	case notation.Mask(n.GpusUnusableMask).Has(i) && notation.Mask(n.GpusAllocatedMask).Has(i):
		use = "allocated, unusable"
	case notation.Mask(n.GpusUnusableMask).Has(i):
		use = "unusable"
	case notation.Mask(n.GpusAllocatedMask).Has(i):
		use = "allocated"
	}
	kind, numa := g.Type, ""
	if g.MigParent != nil {
		kind = fmt.Sprintf("%s of GPU %d", kind, *g.MigParent)
	}
	if g.Numa >= 0 {
		numa = fmt.Sprint(g.Numa)
	}
	return []string{
		fmt.Sprint(g.Index), kind, config.FormatMemory(g.MemoryMb), g.Pci, numa, notation.Mask(g.CpuMask).String(), links(g.Nvlinks), use, g.Uuid,
	}
}

// links writes the links to each other accelerator, run-length folded: "18 to 1-7".
func links(nvlinks []uint32) string {
	by := map[uint32][]int{}
	for other, count := range nvlinks {
		if count > 0 {
			by[count] = append(by[count], other)
		}
	}
	var parts []string
	for _, count := range slices.Backward(slices.Sorted(maps.Keys(by))) {
		parts = append(parts, fmt.Sprintf("%d to %s", count, notation.FoldIndexes(by[count])))
	}
	return strings.Join(parts, ", ")
}

// writeFaults writes the failures that were charged to a node, the newest first.
func writeFaults(a *cli.App, n *apiv1.Node) {
	if len(n.Faults) == 0 {
		return
	}
	t := cli.Table{Header: []string{"FAILED", "JOB", "WHY"}, Right: map[int]bool{1: true}}
	for _, f := range slices.Backward(n.Faults) {
		t.Add(describe.Timestamp(f.Time), fmt.Sprint(f.JobId), notation.Printable(f.Sentence))
	}
	fmt.Fprintln(a.Out)
	t.Write(a.Out, a.Colour)
}

// writeConditions writes what checks found: what it means, about what, why, since when, for how long and what would clear it.
func writeConditions(w io.Writer, n *apiv1.Node) {
	for _, c := range n.Conditions {
		fmt.Fprintf(w, "\n%s %s/%s", strings.ToUpper(severityWord(c.Severity)), notation.Printable(c.Owner), notation.Printable(c.Code))
		for _, d := range []struct {
			word string
			mask []uint64
		}{{"GPU", c.GpuMask}, {"CPU", c.CpuMask}} {
			if list := notation.Mask(d.mask).String(); list != "" {
				fmt.Fprintf(w, ", %s %s", d.word, list)
			}
		}
		if c.EndsWork {
			fmt.Fprint(w, ", terminates jobs")
		}
		if c.Drain != nil {
			fmt.Fprintf(w, ", drained by %s", notation.Printable(c.Drain.DrainedBy))
		}
		if c.Waived {
			fmt.Fprint(w, ", waived by an operator")
		}
		fmt.Fprintf(w, "\n  %s\n", notation.Printable(c.Reason))
		if c.Since != nil {
			fmt.Fprintf(w, "  since   %s\n", describe.Timestamp(c.Since))
		}
		if c.Expires != nil {
			fmt.Fprintf(w, "  expires %s\n", describe.Timestamp(c.Expires))
		}
		if c.Clears != "" {
			fmt.Fprintf(w, "  clears  %s\n", notation.Printable(c.Clears))
		}
	}
}
