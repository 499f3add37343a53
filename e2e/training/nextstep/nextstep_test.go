//go:build integration

package nextstep

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

var rounds = flag.Int("rounds", 0, "run the benchmark, with so many trials of each short cell")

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
	// paired is the cell that is compared with a plain start.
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

// isShort reports whether a recovery takes under a minute. Its time then varies enough to need several trials.
func (c cell) isShort() bool {
	switch {
	case c.settings == tuned || c.settings == declared:
		return true
	case c.fault == hang || c.system.name == "slurm":
		return false
	default:
		return c.fault == crash || c.system == muster || c.settings == ownStore
	}
}

// listCells has a cell for each trial. It puts the longest waits first, so that the other trials run during them.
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
	short := slices.DeleteFunc(slices.Clone(cells), func(c cell) bool { return !c.isShort() })
	return append(cells, slices.Repeat(short, *rounds-1)...)
}

// TestTimeToNextStep is no Go benchmark because those cannot overlap.
func TestTimeToNextStep(t *testing.T) {
	if *rounds < 1 {
		t.Skip("a benchmark: run `make bench-recovery`")
	}
	python := cluster.Python(t, "pytorch", true)
	cells := listCells()
	results := make([]*result, len(cells))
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
				results[i] = r.measure()
			})
		})
		<-started
	}
	trials.Wait()
	byCell := map[string][]result{}
	for i, r := range results {
		if r != nil { // The trial was selected, and has not failed.
			byCell[cells[i].String()] = append(byCell[cells[i].String()], *r)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byCell)) {
		fmt.Printf("%-30s %s\n", name, summarize(byCell[name]))
	}
}

// result has the times of a trial in seconds. A recovery that was cut off is infinite, and only paired has a plain start.
type result struct{ recovery, plainStart float64 }

func (r *trial) measure() *result {
	took, recovered := r.measureRecovery()
	// The output shows why a recovery was slow. `go test -artifacts` keeps it.
	fatal.On(r.t, os.WriteFile(filepath.Join(r.t.ArtifactDir(), output), []byte(r.read(output)), 0o644))
	switch {
	case !recovered:
		r.t.Logf("no step within %v", r.cutOff())
		return &result{recovery: math.Inf(1)}
	case r.cell == paired:
		return &result{recovery: took.Seconds(), plainStart: r.measurePlainStart().Seconds()}
	default:
		return &result{recovery: took.Seconds()}
	}
}

// summarize describes the median trial of a cell, and the range.
func summarize(trials []result) string {
	slices.SortFunc(trials, func(a, b result) int { return cmp.Compare(a.recovery, b.recovery) })
	fastest, median, slowest := trials[0], trials[len(trials)/2], trials[len(trials)-1]
	text := fmt.Sprintf("%.2f s, the median of %d (%.2f to %.2f)", median.recovery, len(trials), fastest.recovery, slowest.recovery)
	if median.plainStart > 0 {
		text += fmt.Sprintf("; %.2f times its plain start of %.2f s", median.recovery/median.plainStart, median.plainStart)
	}
	return text
}
