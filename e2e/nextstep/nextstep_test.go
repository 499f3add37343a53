//go:build integration

package nextstep

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/cluster"
	"github.com/muster-hpc/muster/e2e/internal/fatal"
)

var rounds = flag.Int("rounds", 0, "run the benchmark, with so many pairs of a crash under Muster and a plain start")

type fault string

const (
	crash    fault = "crash"
	deadNode fault = "dead-node"
	hang     fault = "hang"
)

type settings string

const (
	defaults settings = "default"
	// ownStore has default timeouts, but torchrun's workers get a new store at each restart, without the keys of the last.
	ownStore settings = "own-store"
	tuned    settings = "tuned"
	// declared has default timeouts, but the job's policy limits a standstill. It matters only for a hang.
	declared settings = "declared"
)

type system struct {
	name     string
	start    func(*trial)
	settings []settings
}

var (
	muster  = &system{"muster", startMuster, []settings{defaults, tuned}}
	systems = []*system{
		{"torchrun", startFixedTorchrun, []settings{defaults, ownStore, tuned}},
		{"elastic", startElasticTorchrun, []settings{defaults, ownStore, tuned}},
		{"slurm", startSlurm, []settings{defaults, tuned}},
		muster,
	}
	// paired is the cell that is repeated, and compared with a plain start.
	paired = cell{muster, defaults, crash}
)

// cell is one figure of the published table.
type cell struct {
	system   *system
	settings settings
	fault    fault
}

func (c cell) String() string { return fmt.Sprintf("%s-%s-%s", c.system.name, c.settings, c.fault) }

// cutOff is how long a recovery is awaited. Gloo's default timeout would take half an hour.
func (c cell) cutOff() time.Duration {
	if c.settings == tuned || c.fault == crash {
		return 4 * time.Minute
	}
	return 10 * time.Minute
}

// listCells puts the longest waits first, so that the other trials run during them.
func listCells() []cell {
	cells := []cell{{muster, declared, hang}}
	for _, fault := range []fault{hang, deadNode, crash} {
		for _, system := range systems {
			for _, settings := range system.settings {
				cells = append(cells, cell{system, settings, fault})
			}
		}
	}
	slices.SortStableFunc(cells, func(a, b cell) int { return cmp.Compare(b.cutOff(), a.cutOff()) })
	return append(cells, slices.Repeat([]cell{paired}, *rounds-1)...)
}

// TestTimeToNextStep is no Go benchmark because those cannot overlap.
func TestTimeToNextStep(t *testing.T) {
	if *rounds < 1 {
		t.Skip("a benchmark: run `make bench-recovery`")
	}
	python := cluster.Python(t, "pytorch", true)
	cells := listCells()
	results := make([]string, len(cells))
	var cpus sync.Mutex
	var trials sync.WaitGroup
	for i, c := range cells {
		// One trial is set up at a time, so that a restart never queues behind many.
		started := make(chan struct{})
		startNext := sync.OnceFunc(func() { close(started) })
		trials.Go(func() {
			defer startNext()
			t.Run(c.String(), func(t *testing.T) {
				r := startTrial(t, c, python, &cpus)
				startNext()
				results[i] = fmt.Sprintf("%-30s %s\n", c, r.report())
				t.Log(results[i])
			})
		})
		<-started
	}
	trials.Wait()
	slices.Sort(results)
	for _, result := range results {
		fmt.Print(result)
	}
}

// report runs the trial and describes its result.
func (r *trial) report() string {
	took, recovered := r.measureRecovery()
	// The output shows why a recovery was slow. `go test -artifacts` keeps it.
	fatal.On(r.t, os.WriteFile(filepath.Join(r.t.ArtifactDir(), output), []byte(r.read(output)), 0o644))
	if !recovered {
		return fmt.Sprintf("over %.0f s", r.cutOff().Seconds())
	}
	if r.cell != paired {
		return fmt.Sprintf("%.2f s", took.Seconds())
	}
	plain := r.measurePlainStart().Seconds()
	return fmt.Sprintf("%.2f s, %.2f times a plain start of %.2f s", took.Seconds(), took.Seconds()/plain, plain)
}
