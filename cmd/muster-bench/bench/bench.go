package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster-bench/request"
	"github.com/muster-hpc/muster/rpc/client"
)

// Options say what to measure and how.
type Options struct {
	request.Benchmarks
	// Progress is told what goes on; nil: nobody is.
	Progress func(string)
}

// benchmark is one of them: it gets a fresh cluster.
type benchmark struct {
	name    string
	measure func(ctx context.Context, r *run) error
	// size is the cluster that it needs; nil: 3 controllers and 4 nodes.
	size func(Options) dev.Options
	// named: it takes minutes, and is only run when it is named.
	named bool
	// alone: it needs no cluster.
	alone bool
}

// benchmarks are all of them, in their order.
var benchmarks = []benchmark{
	{name: "submit", measure: submit},
	{name: "throughput", measure: throughput},
	{name: "launch", measure: launches},
	{name: "list", measure: list},
	{name: "failover", measure: failover},
	{name: "checkpoints", measure: checkpoints, alone: true},
	{name: "plan", measure: plan, alone: true, named: true},
	{name: "queue", measure: queue, named: true},
	{name: "queue-distinct", measure: queueOfDistinctJobs, named: true},
	{name: "backup", measure: backupAndRestore, named: true},
	{name: "history", measure: history, size: historyCluster, named: true},
	{name: "steady", measure: steady, named: true},
	{name: "wide", measure: wide, size: wideCluster, named: true},
	{name: "agents", measure: agents, size: agentsCluster, named: true},
	{name: "container", measure: container, named: true},
	{name: "output", measure: output, named: true},
	{name: "telemetry", measure: telemetry, alone: true, named: true},
	{name: "pollers", measure: pollers, named: true},
	{name: "console", measure: console, size: consoleCluster, named: true},
}

// Names returns the names of all benchmarks, or only of those that "all" stands for.
func Names(all bool) []string {
	var names []string
	for _, b := range benchmarks {
		if all || !b.named {
			names = append(names, b.name)
		}
	}
	return names
}

// run is one benchmark on its cluster.
type run struct {
	Options
	name    string
	cluster *dev.Cluster
	report  *Report
	dir     string
	env     []string
	// api is a client of the user who measures; nil without a cluster.
	api *client.Client
}

func (r *run) add(name, unit string, target float64, higher bool, values []float64) {
	r.report.Figures = append(r.report.Figures, figure(r.name, name, unit, target, higher, values))
}

// tell adds a figure without a target.
func (r *run) tell(name, unit string, values ...float64) {
	r.report.Figures = append(r.report.Figures, Figure{Benchmark: r.name, Name: name, Unit: unit, Values: values, Median: median(values), Met: true, Untargeted: true})
}

func (r *run) say(format string, args ...any) {
	if r.Progress != nil {
		r.Progress(r.name + ": " + fmt.Sprintf(format, args...))
	}
}

// client opens a client as the user who measures.
func (r *run) client(ctx context.Context) (*client.Client, error) {
	for _, v := range r.env {
		if socket, ok := strings.CutPrefix(v, client.SocketVariable+"="); ok {
			return client.Open(ctx, client.Config{Socket: socket, Timeout: time.Minute})
		}
	}
	return nil, errors.New("the local cluster's environment names no agent socket")
}

// Run measures and returns the report; each benchmark has a cluster of its own.
func Run(ctx context.Context, o Options) (*Report, error) {
	mostNodes := 5000
	if o.Simulated {
		mostNodes = 20_000
	}
	for _, n := range []struct {
		flag             string
		value            *int
		otherwise, limit int
	}{
		{"--repeat", &o.Repeat, 3, 1000},
		{"--clients", &o.Clients, 256, 10_000},
		{"--seconds", &o.Seconds, 5, 86_400},
		{"--pending", &o.Pending, 100_000, 1_000_000},
		{"--jobs", &o.Jobs, 1_000_000, 5_000_000},
		{"--archived", &o.Archived, 5_000_000, 100_000_000},
		{"--minutes", &o.Minutes, 10, 7 * 24 * 60},
		{"--nodes", &o.Nodes, 1000, mostNodes},
		{"--batch-nodes", &o.BatchNodes, 500, 5000},
		{"--agents", &o.Agents, 10_000, 100_000},
		{"--stretch", &o.Stretch, 1, 30},
		{"--ranks", &o.Ranks, 64, 4096},
	} {
		if *n.value <= 0 {
			*n.value = n.otherwise
		}
		if *n.value > n.limit {
			return nil, fmt.Errorf("%s is %d; it must be at most %d", n.flag, *n.value, n.limit)
		}
	}
	o.Bytes = cmp.Or(o.Bytes, "100M")
	if len(o.Names) == 0 || slices.Contains(o.Names, "all") {
		o.Names = Names(false)
	}
	report := &Report{}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if report.Machine, err = measureMachine(ctx, dir); err != nil {
		return nil, err
	}
	for _, name := range o.Names {
		i := slices.IndexFunc(benchmarks, func(b benchmark) bool { return b.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown benchmark %q; use one of %s", name, strings.Join(Names(true), ", "))
		}
		if err := one(ctx, o, name, filepath.Join(dir, name), report, benchmarks[i]); err != nil {
			return report, fmt.Errorf("benchmark %s: %w", name, err)
		}
	}
	return report, nil
}

// one runs one benchmark, on a fresh cluster if it needs one, and takes the cluster down.
func one(ctx context.Context, o Options, name, dir string, report *Report, b benchmark) (err error) {
	r := &run{Options: o, name: name, report: report, dir: dir}
	if b.alone {
		return b.measure(ctx, r)
	}
	size := dev.Options{Nodes: 4, GPUs: -1}
	if b.size != nil {
		size = b.size(o)
	}
	size.Dir, size.Bin = dir, o.Bin
	r.say("starting %d controllers and %d nodes", cmp.Or(size.Controllers, 3), size.Nodes)
	if r.cluster, _, err = dev.Up(ctx, size); err != nil {
		if c, openErr := dev.Open(dir); openErr == nil {
			err = errors.Join(err, c.Down())
		}
		return err
	}
	defer func() { err = errors.Join(err, r.cluster.Down()) }()
	variables, err := r.cluster.Env("")
	if err != nil {
		return err
	}
	r.env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "SLURM_") || strings.HasPrefix(v, "MUSTER_") })
	for _, v := range variables {
		value := v.Value
		if v.Name == "PATH" {
			value += string(os.PathListSeparator) + os.Getenv("PATH")
		}
		r.env = append(r.env, v.Name+"="+value)
	}
	if r.api, err = r.client(ctx); err != nil {
		return err
	}
	defer r.api.Close()
	return b.measure(ctx, r)
}
