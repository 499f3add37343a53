//go:build integration

package bigsaves

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

var measures = flag.Bool("measure", false, "run the benchmark")

const (
	usualDelay           = 2 * time.Millisecond
	soundStep, tornStep  = 100_000, 100_100
	patience, pollPeriod = 5 * time.Minute, 10 * time.Millisecond
)

// script records its starts. It accepts NaN weights, and its site scans once an hour. So nothing is scanned while it runs,
// and all operations after its failure are the restart's. The test's commands need the agent of n1.
const script = `#!/bin/bash
#SBATCH --exclude=n1 --auto-resume --checkpoint-accept=older,nan
echo "$MUSTER_CHECKPOINT_STEP $SLURMD_NODENAME" > start-$MUSTER_ATTEMPT.tmp && mv start-$MUSTER_ATTEMPT.tmp start-$MUSTER_ATTEMPT
[ $MUSTER_ATTEMPT = 1 ] && read < crash
exit $((MUSTER_ATTEMPT == 1))
`

// trial is a job that continues a run, is interrupted in its first save, and restarts.
type trial struct {
	shape
	ranks, kept int
	delay       time.Duration
	// killsNode interrupts it by the death of its first node, and not by a crash.
	killsNode bool
	// metadataGiB is the size of the newest checkpoint's metadata; 0 leaves it at its usual size.
	metadataGiB int
}

// cost is that of a restart. took is measured only after a crash.
type cost struct {
	took, baseline     time.Duration
	operations, peakMB int
}

func (r trial) save(t *testing.T, root string, step int) *save {
	s := &save{t: t, dir: filepath.Join(root, fmt.Sprintf(r.directory, step)), step: step, ranks: r.ranks}
	if step == soundStep {
		s.metadataGiB = r.metadataGiB
	}
	r.writeShards(s)
	return s
}

// mount returns a file system with the checkpoints of the earlier run.
func (r trial) mount(t *testing.T) *slowFS {
	files := &slowFS{backing: t.TempDir(), mountPoint: t.TempDir(), delay: r.delay, twins: map[string]string{}}
	older := r.save(t, t.TempDir(), 100)
	r.finish(older)
	for i := 1; i < r.kept; i++ {
		name := fmt.Sprintf(r.directory, 100*i)
		files.twins[name] = older.dir
		fatal.On(t, os.Mkdir(filepath.Join(files.backing, name), 0o755))
	}
	r.finish(r.save(t, files.backing, soundStep))
	saved := time.Now().Add(-time.Hour)
	for _, dir := range []string{older.dir, files.backing} {
		fatal.On(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Chtimes(path, saved, saved))
		}))
	}
	files.mount(t)
	return files
}

func (r trial) run(t *testing.T) cost {
	files := r.mount(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "3", "--gpus", "0")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", "settings: {checkpoint_scan_s: 3600}\n"))
	awaitStart := func(attempt int) (node string) {
		for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(pollPeriod) {
			if text, err := os.ReadFile(filepath.Join(c.Dir, fmt.Sprint("start-", attempt))); err == nil {
				step, node, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
				if step != fmt.Sprint(soundStep) {
					t.Fatalf("attempt %d resumes from %q\n%s", attempt, text, c.Must(c.Dir, "muster", "checkpoint", "list", "1"))
				}
				return node
			}
		}
		t.Fatalf("attempt %d has not started:\n%s", attempt, c.Must(c.Dir, "muster", "show", "job", "1"))
		return ""
	}
	fatal.On(t, syscall.Mkfifo(filepath.Join(c.Dir, "crash"), 0o600))
	c.Must(c.Dir, "sbatch", "--checkpoint-dir="+files.mountPoint, c.Script("job.sh", script))
	first := awaitStart(1)
	time.Sleep(time.Second) // Muster tells by whole seconds which attempt has saved.
	torn := r.save(t, files.backing, tornStep)

	files.operations.Store(0)
	failed := time.Now()
	if r.killsNode {
		c.Dev("kill", first)
	} else {
		fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "crash"), []byte("\n"), 0))
	}
	awaitStart(2)
	result := cost{took: time.Since(failed), operations: int(files.operations.Load()), peakMB: files.takePeakMB()}
	if _, err := os.Stat(torn.dir); err == nil {
		t.Errorf("the torn save is still in place:\n%s", c.Must(c.Dir, "muster", "checkpoint", "list", "1"))
	}
	c.Must(c.Dir, "scancel", "1")
	began := time.Now()
	statTree(filepath.Join(files.mountPoint, fmt.Sprintf(r.directory, soundStep)), make(chan struct{}, 16))
	result.baseline = time.Since(began)
	return result
}

// statTree is the baseline: one listing and one stat of everything, with as many questions at a time as Muster asks.
func statTree(dir string, turns chan struct{}) {
	turns <- struct{}{}
	entries, _ := os.ReadDir(dir) // Muster has just read it.
	<-turns
	var group sync.WaitGroup
	for _, e := range entries {
		if e.IsDir() {
			group.Go(func() { statTree(filepath.Join(dir, e.Name()), turns) })
			continue
		}
		turns <- struct{}{}
		group.Go(func() {
			_, _ = e.Info()
			<-turns
		})
	}
	group.Wait()
}

func TestARestartCostsAsMuchWith500KeptAsWith5(t *testing.T) {
	few, many := trial{shape: megatron, ranks: 1024, kept: 5, delay: usualDelay}, trial{shape: megatron, ranks: 1024, kept: 500, delay: usualDelay}
	withFew, withMany := few.run(t).operations, many.run(t).operations
	if t.Logf("%d operations with 5 kept, and %d with 500", withFew, withMany); withMany > withFew+withFew/10 {
		t.Error("that is over 10 % more")
	}
}

func TestANewFirstNodeFindsTheRightCheckpointAmong500(t *testing.T) {
	t.Parallel()
	trial{shape: megatron, ranks: 1024, kept: 500, delay: usualDelay, killsNode: true}.run(t)
}

// One look at the checkpoint takes over 25 s here, more than the prepare timeout and than the patience of a check.
func TestACheckThatAdvancesOutlastsThePrepareTimeout(t *testing.T) {
	t.Parallel()
	files := trial{shape: megatron, ranks: 4096, kept: 1, delay: 25 * usualDelay}.mount(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--gpus", "0")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", "settings: {prepare_timeout_ms: 20000}\n"))
	c.Must(c.Dir, "sbatch", "--wait", "--checkpoint-accept=older", "--checkpoint-dir="+files.mountPoint,
		"--wrap", fmt.Sprintf("[ $MUSTER_ATTEMPT-$MUSTER_CHECKPOINT_STEP = 1-%d ]", soundStep))
}

func TestHeavyMetadataOf4GiBTakesLittleMemoryAndIsNotReadAgain(t *testing.T) {
	const wholeReads = 4 << 30 / (128 << 10)
	c := trial{shape: megatron, ranks: 1024, kept: 1, metadataGiB: 4, killsNode: true}.run(t)
	if t.Logf("%d operations for the restart; %d MB", c.operations, c.peakMB); c.peakMB > 256 || c.peakMB == 0 || c.operations > wholeReads/2 {
		t.Error("that is too much")
	}
}

// The scans before the restart stop at the newest save, so the others are recorded only later.
func TestRetentionReachesTheSavesThatARestartHasPassedOver(t *testing.T) {
	t.Parallel()
	r, dir := trial{shape: megatron, ranks: 1024}, t.TempDir()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--gpus", "0")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", "settings: {checkpoint_scan_s: 5}\n"))
	staged := t.TempDir()
	for step := 1; step <= 12; step++ {
		r.finish(r.save(t, staged, step))
	}
	c.Must(c.Dir, "sbatch", "--auto-resume", "--checkpoint-accept=nan", "--checkpoint-keep=2", "--checkpoint-dir="+dir, "--wrap",
		fmt.Sprintf(`[ $MUSTER_ATTEMPT = 1 ] || exec sleep 999; sleep 1; for save in %s/*; do find $save -exec touch {} +; done; mv %[1]s/* %s; exit 1`,
			staged, dir))
	c.Eventually(time.Minute, "only two saves are left", func() bool {
		left, _ := filepath.Glob(dir + "/iter_*")
		return len(left) == 2
	})
}

// The job's program writes as much as a save has, and names the directory.
func TestTheSearchFindsAWideSaveAmong500(t *testing.T) {
	t.Parallel()
	r := trial{shape: megatron, ranks: 1024, kept: 500, delay: 3 * time.Millisecond}
	files := r.mount(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1", "--gpus", "0")
	c.Must(c.Dir, "sbatch", "--auto-resume", "--wrap",
		`perl -e 'open F, ">/dev/null"; while (1) { syswrite F, "x" x 1e7; sleep 1 }' -- --save `+files.mountPoint)
	c.WaitState(time.Minute, "1", "RUNNING")
	time.Sleep(3 * time.Second)
	r.finish(r.save(t, files.backing, tornStep))
	c.Eventually(90*time.Second, "the save is found", func() bool {
		return strings.Contains(c.Run(c.Dir, "muster", "checkpoint", "list", "1").Stdout, fmt.Sprint(tornStep))
	})
}

func TestCostOfARestart(t *testing.T) {
	if !*measures {
		t.Skip("a benchmark: run `make bench-checkpoints`")
	}
	for _, shape := range shapes {
		for _, ranks := range []int{8, 1024, 16_384} {
			for _, kept := range []int{5, 500} {
				t.Run(fmt.Sprintf("%s-%d-%d", shape.name, ranks, kept), func(t *testing.T) {
					c := trial{shape: shape, ranks: ranks, kept: kept, delay: usualDelay}.run(t)
					t.Logf("%.1f s, %.1f times the baseline of %.2f s; %d operations; %d MB",
						c.took.Seconds(), c.took.Seconds()/c.baseline.Seconds(), c.baseline.Seconds(), c.operations, c.peakMB)
				})
			}
		}
	}
	t.Run("megatron-16384-500-dead-node", func(t *testing.T) {
		c := trial{shape: megatron, ranks: 16_384, kept: 500, delay: usualDelay, killsNode: true}.run(t)
		t.Logf("%d operations; %d MB", c.operations, c.peakMB)
	})
}
