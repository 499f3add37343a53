package outer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/proto/notation"
)

// MainScript is the hidden option of sbatch for the script whose job the allocation is. In a job array its value is JOB_INDEX.
const MainScript = "slurm-job"

// Adapt makes a command inside the cluster drop what names things of the site, or what the allocation has satisfied.
func Adapt(ctx context.Context, s *session.Session, table *option.Table) {
	declared, isInside := s.Lookup(Variable)
	if !isInside {
		return
	}
	plugins := Extend(table, declared)
	table.Options = append(table.Options, option.Option{Long: MainScript, Arity: option.Optional})
	own := &inventory{session: s}
	has := func(k kind, name string) bool { return own.has(ctx, k, name) }
	table.Adapt = func(set *option.Set) error {
		for _, name := range set.Names() {
			text := set.Text(name)
			switch kept := keepOwn(name, text, has); {
			case slices.Contains(plugins, name):
				if s.Program == "srun" {
					s.Line("warning: under muster start, --%s has an effect only as an #SBATCH line of the submitted script", name)
				}
				set.Drop(name)
			case name == "mpi" && text == "cray_shasta":
				s.Line("warning: --mpi=cray_shasta is ignored under muster start; a program that uses MPI needs --mpi=pmi2 or pmix")
				set.Drop(name)
			case slices.Contains(allocationOptions, name), kept == "" && text != "":
				set.Drop(name)
			case kept != text:
				if err := set.Add(table, name, kept); err != nil {
					return err
				}
			}
		}
		return own.err
	}
}

var featureName = lazyregexp.New(`(?:^|[&|,(\[])([^&|,()\[\]*]+)`)

// keepOwn returns an option's value without the names that the cluster does not have. A malformed value is left to its parser.
func keepOwn(name, text string, has func(kind, string) bool) string {
	switch name {
	case "partition", "account", "qos", "reservation", "licenses":
		return mapItems(text, func(item string) string {
			if first, _, _ := strings.Cut(item, ":"); !has(kind(name), first) {
				return ""
			}
			return item
		})
	case "constraint", "prefer", "batch":
		for _, match := range featureName.FindAllStringSubmatch(text, -1) {
			if !has(kindFeature, match[1]) {
				return ""
			}
		}
	case "exclude":
		if nodes, err := notation.Expand(text); err == nil && !strings.Contains(text, "/") {
			return strings.Join(slices.DeleteFunc(nodes, func(node string) bool { return !has(kindNode, node) }), ",")
		}
	case "gpus", "gpus-per-node", "gpus-per-socket", "gpus-per-task":
		return keepOwnGPUs(text, has)
	case "gres", "tres-per-task":
		return mapItems(text, func(item string) string { return keepOwnResource(item, has) })
	}
	return text
}

// mapItems changes each item of a list, and leaves out those that become empty.
func mapItems(list string, change func(item string) string) string {
	var items []string
	for item := range strings.SplitSeq(list, ",") {
		if changed := change(item); changed != "" {
			items = append(items, changed)
		}
	}
	return strings.Join(items, ",")
}

// keepOwnGPUs turns a list of [TYPE:]N into its sum if a type has the site's name.
func keepOwnGPUs(list string, has func(kind, string) bool) string {
	total, areOwn := uint64(0), true
	for item := range strings.SplitSeq(list, ",") {
		gpuType, count, err := value.GPUs(item)
		if err != nil {
			return list
		}
		total += uint64(count)
		areOwn = areOwn && (gpuType == "" || has(kindGPUType, gpuType))
	}
	if areOwn {
		return list
	}
	return fmt.Sprint(total)
}

// keepOwnResource takes an item of --gres or --tres-per-task. The cluster's nodes have no GRES but GPUs.
func keepOwnResource(item string, has func(kind, string) bool) string {
	name, amount, hasAmount := strings.Cut(strings.ReplaceAll(strings.TrimPrefix(item, "gres:"), "=", ":"), ":")
	license, isLicense := strings.CutPrefix(name, "license/")
	switch isGPU := strings.TrimPrefix(name, "gres/") == "gpu"; {
	case isGPU && hasAmount:
		return name + ":" + keepOwnGPUs(amount, has)
	case isGPU, name == "cpu", strings.EqualFold(name, "none"), isLicense && has(kindLicense, license):
		return item
	}
	return ""
}

var patternField = lazyregexp.New(`%\d?.`)

// AdaptMainScript drops, from the merged options of a job with MainScript, what Slurm has already done for that job.
func AdaptMainScript(table *option.Table, set *option.Set) error {
	if !set.Has(MainScript) {
		return nil
	}
	for _, name := range slices.Concat(startOptions, queueOptions) {
		if name != "hold" { // muster start holds the job itself, and releases it.
			set.Drop(name)
		}
	}
	if set.Text("requeue") == "no" {
		set.Drop("requeue")
	}
	job, index, isElement := strings.Cut(set.Text(MainScript), "_")
	if !isElement || set.Text("array") != "" {
		return nil
	}
	// The job is no array in the cluster, so its file names get Slurm's numbers here.
	set.Drop("array")
	fill := func(field string) string {
		number, isArrayField := map[byte]string{'A': job, 'a': index}[field[len(field)-1]]
		if !isArrayField {
			return field
		}
		width := field[1 : len(field)-1]
		return fmt.Sprintf("%0"+width+"s", number)
	}
	for _, name := range []string{"output", "error", "input", "checkpoint-dir", "progress-file"} {
		patterns := set.All(name)
		set.Drop(name)
		for _, pattern := range patterns {
			if err := set.Add(table, name, patternField.ReplaceAllStringFunc(pattern, fill)); err != nil {
				return err
			}
		}
	}
	return nil
}
