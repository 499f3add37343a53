package bench

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

const (
	// scriptTimeout ends a script that hangs. The slowest, which fills Slurm's queue, takes about a minute.
	scriptTimeout = 5 * time.Minute
	// quotedErrorBytes is how much of a script's standard error is reported.
	quotedErrorBytes = 400
)

//go:embed growth.sh
var growthFunctions []byte

// slurmCommands are those that the cells with a peer run.
var slurmCommands = []string{"sbatch", "salloc", "srun", "squeue", "sinfo", "scontrol", "scancel"}

// growthShell runs the scripts of one case against one cluster.
type growthShell struct {
	dir, sbatch string
	env         []string
}

// newGrowthShell creates the working directory. path has the cluster's commands, and env the variables that point them to it.
func newGrowthShell(dir, path string, env []string, size int, seed uint16) (*growthShell, error) {
	// A command from the machine's own PATH could reach a real cluster.
	for _, name := range slurmCommands {
		if slurmpeer.FindProgram(path, name) == "" {
			return nil, fmt.Errorf("%s is not in %s; run `make build`", name, path)
		}
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	// Other variables of the caller could change the options of a command, or send it to a proxy.
	env = append(slices.Clone(env), "PATH="+path+":"+os.Getenv("PATH"), "HOME="+dir, "PYTHONPATH="+os.Getenv("PYTHONPATH"),
		fmt.Sprintf("N=%d", size), fmt.Sprintf("SEED=%d", seed))
	shell := &growthShell{dir: dir, sbatch: slurmpeer.FindProgram(path, "sbatch"), env: env}
	return shell, os.WriteFile(filepath.Join(dir, "functions"), growthFunctions, 0o644)
}

// observer calls work, and adds to its cost what the cluster did meanwhile.
type observer func(ctx context.Context, work func() (Cost, error)) (Cost, error)

func unobserved(_ context.Context, work func() (Cost, error)) (Cost, error) { return work() }

// runCase runs the setup and then the cells in their order, and stores their costs.
func (s *growthShell) runCase(ctx context.Context, setup string, cells []growthCell, observe observer, costs map[string]Cost) error {
	if err := s.run(ctx, setup, io.Discard); err != nil {
		return fmt.Errorf("set up: %w", err)
	}
	for _, cell := range cells {
		cost, err := s.runCell(ctx, cell, observe)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			cost.Error = err.Error()
		}
		costs[cell.Name] = cost
	}
	return nil
}

func (s *growthShell) runCell(ctx context.Context, cell growthCell, observe observer) (Cost, error) {
	if cell.Prepare != "" {
		if err := s.run(ctx, cell.Prepare, io.Discard); err != nil {
			return Cost{}, fmt.Errorf("prepare: %w", err)
		}
	}
	printed := &textCounter{text: []byte(cmp.Or(cell.Prints, "\n"))}
	cost, err := observe(ctx, func() (Cost, error) { return s.measure(ctx, cell.Run, printed) })
	if err != nil {
		return cost, err
	}
	check := cmp.Or(cell.Check, "((PRINTED == N))")
	if err := s.run(ctx, fmt.Sprintf("PRINTED=%d\n%s", printed.count, check), io.Discard); err != nil {
		return cost, fmt.Errorf("the work was not done: %q fails with PRINTED=%d: %w", check, printed.count, err)
	}
	return cost, nil
}

// measure runs a script under GNU time. The peak memory that wait4 reports here would be at least this program's own.
func (s *growthShell) measure(ctx context.Context, script string, out io.Writer) (cost Cost, err error) {
	peakFile := filepath.Join(s.dir, "peak")
	begin := time.Now()
	state, err := s.execute(ctx, out, slices.Concat([]string{"time", "--format=%M", "--output=" + peakFile}, bashCommand(script))...)
	cost.WallMs = milliseconds(time.Since(begin))
	if err != nil {
		return cost, err
	}
	cost.ClientCPUMs = milliseconds(state.UserTime() + state.SystemTime())
	peak, err := os.ReadFile(peakFile)
	if err != nil {
		return cost, err
	}
	var peakKiB float64
	if _, err := fmt.Sscan(string(peak), &peakKiB); err != nil {
		return cost, fmt.Errorf("read the output of GNU time, %q: %w", peak, err)
	}
	cost.ClientMiB = peakKiB / 1024
	return cost, nil
}

func (s *growthShell) run(ctx context.Context, script string, out io.Writer) error {
	_, err := s.execute(ctx, out, bashCommand(script)...)
	return err
}

func bashCommand(script string) []string { return []string{"bash", "-c", ". ./functions\n" + script} }

func (s *growthShell) execute(ctx context.Context, out io.Writer, argv ...string) (*os.ProcessState, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, scriptTimeout, fmt.Errorf("no end within %v", scriptTimeout))
	defer cancel()
	stderr := &subprocess.Tail{Limit: quotedErrorBytes}
	command := subprocess.Command(ctx, argv[0], argv[1:]...)
	command.Dir, command.Env = s.dir, s.env
	command.Stdout, command.Stderr = out, stderr
	if err := command.Run(); err != nil {
		return nil, fmt.Errorf("%w %s", cmp.Or(context.Cause(ctx), err), bytes.TrimSpace(stderr.Bytes()))
	}
	return command.ProcessState, nil
}

// textCounter counts a text in a stream that may be too long to keep.
type textCounter struct {
	text  []byte
	count int
	// pending is the end of the stream, in which a further occurrence may have begun.
	pending []byte
}

func (c *textCounter) Write(p []byte) (int, error) {
	c.pending = append(c.pending, p...)
	c.count += bytes.Count(c.pending, c.text)
	kept := min(len(c.pending), len(c.text)-1)
	c.pending = append(c.pending[:0], c.pending[len(c.pending)-kept:]...)
	return len(p), nil
}
