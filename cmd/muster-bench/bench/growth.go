package bench

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster-bench/request"
	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

const (
	// growthFactor is how many times the large size of a case is its usual one.
	growthFactor = 10
	// minGrowthSize gives every case a first and a last item.
	minGrowthSize = 2
	// maxGrowthRepeat catches typing errors: one run takes minutes.
	maxGrowthRepeat = 100
)

//go:embed growth.yaml
var growthTable []byte

// growthCase is one quantity that grows, and the work that is timed on it. The head of growth.yaml describes the fields.
type growthCase struct {
	Name  string       `yaml:"case"`
	Size  int          `yaml:"size"`
	Setup string       `yaml:"setup"`
	Cells []growthCell `yaml:"cells"`
}

// growthCell is one feature through one interface.
type growthCell struct {
	Name      string `yaml:"cell"`
	Via       string `yaml:"via"`
	Prepare   string `yaml:"prepare"`
	Run       string `yaml:"run"`
	Prints    string `yaml:"prints"`
	Check     string `yaml:"check"`
	Peer      bool   `yaml:"peer"`
	Exception string `yaml:"exception"`
}

// selectCases returns the named cases, or all if there are no names.
func selectCases(names []string) ([]growthCase, error) {
	var cases []growthCase
	if err := yaml.Load(growthTable, &cases, yaml.WithKnownFields()); err != nil {
		return nil, fmt.Errorf("read the table of cases: %w", err)
	}
	var known []string
	for _, c := range cases {
		known = append(known, c.Name)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown case %q; use one of %s", name, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(cases, func(c growthCase) bool { return len(names) > 0 && !slices.Contains(names, c.Name) }), nil
}

// growthRun is `muster bench growth`.
type growthRun struct {
	request.Growth
	progress func(string)
	// dir has the directories of all clusters.
	dir string
	// slurm is nil unless Slurm is measured too.
	slurm slurmpeer.Programs
}

// RunGrowth measures each cell of the selected cases at both sizes. A cell that fails is part of the report, and no error.
func RunGrowth(ctx context.Context, options request.Growth, progress func(string)) (_ *GrowthReport, err error) {
	if options.Repeat < 1 || options.Repeat > maxGrowthRepeat {
		return nil, fmt.Errorf("--repeat is %d; it must be between 1 and %d", options.Repeat, maxGrowthRepeat)
	}
	if isInRange := options.Scale > 0 && options.Scale <= 1; !isInRange {
		return nil, fmt.Errorf("--scale is %v; it must be above 0 and at most 1", options.Scale)
	}
	cases, err := selectCases(options.Cases)
	if err != nil {
		return nil, err
	}
	for _, program := range []string{"bash", "curl", "jq", "time"} {
		if _, err := exec.LookPath(program); err != nil {
			return nil, fmt.Errorf("install the package %s: %w", program, err)
		}
	}
	g := &growthRun{Growth: options, progress: progress}
	if options.Slurm {
		if g.slurm, err = findSlurm(ctx, options.SlurmPath); err != nil {
			return nil, err
		}
	}
	if g.dir, err = os.MkdirTemp("", "muster-bench-"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(g.dir)) }()
	// munged requires that everyone can reach its socket.
	if err := os.Chmod(g.dir, 0o755); err != nil {
		return nil, err
	}
	report := &GrowthReport{Seed: options.Seed, Scale: options.Scale}
	for _, c := range cases {
		rows, err := g.measureCase(ctx, c)
		if err != nil {
			return report, fmt.Errorf("case %s: %w", c.Name, err)
		}
		report.Rows = append(report.Rows, rows...)
	}
	return report, nil
}

func (g *growthRun) measureCase(ctx context.Context, c growthCase) ([]GrowthRow, error) {
	usualSize := max(minGrowthSize, int(math.Round(float64(c.Size)*g.Scale)))
	var rows []GrowthRow
	for _, cell := range c.Cells {
		rows = append(rows, GrowthRow{Case: c.Name, Cell: cell.Name, Via: cell.Via, Size: usualSize, Exception: cell.Exception})
	}
	hasPeer := g.slurm != nil && slices.ContainsFunc(c.Cells, func(cell growthCell) bool { return cell.Peer })
	for i, size := range []int{usualSize, growthFactor * usualSize} {
		muster, err := g.measureRepeatedly(ctx, "Muster", g.measureMuster, c, size)
		if err != nil {
			return nil, err
		}
		var slurm map[string]Cost
		if hasPeer {
			if slurm, err = g.measureRepeatedly(ctx, "Slurm", g.measureSlurm, c, size); err != nil {
				return nil, err
			}
		}
		for j := range rows {
			row := &rows[j]
			row.Muster[i] = muster[row.Cell]
			if cost, isMeasured := slurm[row.Cell]; isMeasured {
				row.Slurm = append(row.Slurm, cost)
			}
		}
	}
	for j := range rows {
		rows[j].judge()
	}
	return rows, nil
}

// caseMeasurer runs a case on a fresh cluster in an empty directory, and returns the costs by the cells' names.
type caseMeasurer func(ctx context.Context, dir string, c growthCase, size int) (map[string]Cost, error)

func (g *growthRun) measureRepeatedly(ctx context.Context, name string, measure caseMeasurer, c growthCase, size int) (map[string]Cost, error) {
	runs := map[string][]Cost{}
	for i := range g.Repeat {
		g.progress(fmt.Sprintf("%s at %d on %s, run %d of %d", c.Name, size, name, i+1, g.Repeat))
		// The files stay until the end of the run, because ext4 creates files slowly after many were deleted.
		dir, err := os.MkdirTemp(g.dir, "")
		if err != nil {
			return nil, err
		}
		if err := os.Chmod(dir, 0o755); err != nil {
			return nil, err
		}
		costs, err := measure(ctx, dir, c, size)
		if err != nil {
			return nil, fmt.Errorf("%s at size %d: %w", name, size, err)
		}
		for cell, cost := range costs {
			runs[cell] = append(runs[cell], cost)
		}
	}
	summary := map[string]Cost{}
	for cell, costs := range runs {
		summary[cell] = summarizeCosts(costs)
	}
	return summary, nil
}

// growthCluster has one controller, because three would do the work of each entry three times on the same cores.
func growthCluster(Options) dev.Options {
	return dev.Options{Controllers: 1, Nodes: growthNodes, CPUs: growthCPUs, GPUs: growthGPUs, Metrics: true}
}

// The declared hardware of Muster's and of Slurm's cluster.
const (
	growthNodes = 4
	growthCPUs  = 16
	growthGPUs  = 8
)

func (g *growthRun) measureMuster(ctx context.Context, dir string, c growthCase, size int) (map[string]Cost, error) {
	costs := map[string]Cost{}
	measure := func(ctx context.Context, r *run) error {
		variables, err := r.cluster.Env("")
		if err != nil {
			return err
		}
		var env []string
		var path string
		for _, v := range variables {
			if v.Name == "PATH" {
				path = v.Value
			} else {
				env = append(env, v.Name+"="+v.Value)
			}
		}
		shell, err := newGrowthShell(filepath.Join(dir, "work"), path, env, size, g.Seed)
		if err != nil {
			return err
		}
		watcher, err := newClusterWatcher(ctx, r, shell)
		if err != nil {
			return err
		}
		return shell.runCase(ctx, "log_in\n"+c.Setup, c.Cells, watcher.watch, costs)
	}
	options := Options{Benchmarks: request.Benchmarks{Bin: g.Bin}}
	return costs, one(ctx, options, c.Name, dir, nil, benchmark{measure: measure, size: growthCluster})
}
