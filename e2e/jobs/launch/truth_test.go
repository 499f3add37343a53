package launch

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// withProlog makes a cluster of three nodes whose prolog is a line of the shell; $0.x names files beside it.
func withProlog(t *testing.T, line string) *cluster.Cluster {
	dir := t.TempDir()
	prolog, config := filepath.Join(dir, "prolog"), filepath.Join(dir, "config")
	for path, text := range map[string]string{
		prolog: "#!/bin/sh\n" + line + "\n",
		config: fmt.Sprintf(`{"clusterName":"dev","partitions":[{"name":"main","nodes":"ALL","isDefault":true}],"settings":{"prolog":%q}}`, prolog),
	} {
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return cluster.Up(t, "--controllers", "1", "--nodes", "3", "--config", config)
}

func TestANodeWhosePrologFailsIsReplacedBeforeAnythingRuns(t *testing.T) {
	t.Parallel()
	const task = `read word; echo $SLURMD_NODENAME:$word`
	for name, c := range map[string]struct {
		prolog string
		words  []string
		want   string
	}{
		"srun":         {`[ $SLURMD_NODENAME != n2 ] || { sleep 1; false; }`, []string{"srun", "-N2"}, "n1:in n3:in"},
		"salloc":       {`[ $SLURMD_NODENAME != n2 ]`, []string{"salloc", "-N2", "srun"}, "n1:in n3:in"},
		"the only one": {`[ $SLURMD_NODENAME != n1 ]`, []string{"srun"}, "n2:in"},
		"all of one":   {`! mkdir $0.once`, []string{"srun", "-w", "n1"}, "n1:in"},
	} {
		t.Run(name, func(t *testing.T) {
			on := withProlog(t, c.prolog)
			out := on.RunWith(cluster.Command{Dir: on.Dir, Name: c.words[0], Args: append(c.words[1:], "sh", "-c", task), Stdin: "in\n"})
			if got := strings.Join(slices.Sorted(strings.FieldsSeq(out.Stdout)), " "); got != c.want || out.Code != 0 {
				t.Errorf("%+v", out)
			}
		})
	}
}

func TestNoByteOfOutputOrEnvironmentIsLost(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	out := c.RunWith(cluster.Command{Dir: c.Dir, Name: "srun", Env: []string{"X=\xff"}, Args: []string{"sh", "-c", `echo first; echo "$X" >/dev/stdout; echo 3`}})
	if out.Stdout != "first\n\xff\n3\n" || out.Code != 0 {
		t.Errorf("%+v", out)
	}
}

// The last element has the id of its array, and its srun ends its own step by that id.
func TestTheEndOfAnElementLeavesTheStepsOfOthersAlone(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	c.Must(c.Dir, "sbatch", "-W", "-a", "1-2", "--wrap", `
srun sh -c "touch runs.$SLURM_JOB_ID; until [ -e over ]; do sleep 0.1; done" &
[ $SLURM_JOB_ID = 1 ] || { wait $!; exit; }
until [ -e runs.1 ] && [ -e runs.2 ]; do sleep 0.1; done
kill $!; wait; sleep 1; touch over`)
}

func TestTheInputOfAKilledSrunEnds(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	c.Must(c.Dir, "sbatch", "--wrap", `sleep 600 | srun sh -c 'echo runs; cat; touch ended' > said &
until [ -s said ]; do sleep 0.1; done; kill -KILL $!
until [ -e ended ]; do sleep 0.1; done`)
	c.WaitState(90*time.Second, "1", "COMPLETED")
}

func TestAStalledReaderDoesNotFillTheDiskOfItsNode(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	steps := filepath.Join(filepath.Dir(c.Socket()), "steps")
	if err := syscall.Mount("tmpfs", steps, "tmpfs", 0, "size=80m"); err != nil {
		t.Skipf("needs a small disk: %v", err)
	}
	defer syscall.Unmount(steps, syscall.MNT_DETACH)
	const script = `srun --overlap seq 15000000 | { sleep 3; srun --overlap head -c 5000000 /dev/zero </dev/null | wc -c; cksum; }; seq 15000000 | cksum`
	if lines := strings.Split(c.Must(c.Dir, "salloc", "sh", "-c", script), "\n"); len(lines) < 3 || lines[0] != "5000000" || lines[1] != lines[2] {
		t.Errorf("%q", lines)
	}
	if got := c.Must(c.Dir, "salloc", "-n32", "sh", "-c", "srun head -c 4000000 /dev/zero | wc -c"); got != "128000000" {
		t.Errorf("of many tasks: %q", got)
	}
	if out := c.Run(c.Dir, "muster", "logs", "1.0"); !strings.Contains(out.Stderr, "bytes of output are missing") || strings.Contains(out.Stdout, "\x00") {
		t.Errorf("read again: %d bytes, %s", len(out.Stdout), out.Stderr)
	}
}

// The node has the orders in its socket when it goes on, long after the jobs have run elsewhere.
func TestJobsDoNotWaitForANodeThatFellSilentBeforeTheirStart(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "4", "--lease", "4s")
	c.Must(c.Dir, "srun", "-N4", "true")
	c.Dev("pause", "n2")
	for _, nodes := range []string{"-N1", "-N2"} {
		c.Must(c.Dir, "sbatch", nodes, "-x", "n1", "--wrap", "echo ran")
	}
	c.WaitState(50*time.Second, "2", "COMPLETED")
	c.WaitState(50*time.Second, "3", "COMPLETED")
	c.Dev("resume", "n2")
	c.Must(c.Dir, "srun", "-w", "n2", "--exclusive", "true")
	for _, name := range []string{"slurm-2.out", "slurm-3.out"} {
		if text, err := os.ReadFile(filepath.Join(c.Dir, name)); string(text) != "ran\n" {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
}

func TestFilesOfSrunMayBeNamedPipes(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	text := batch(t, c, "-n1 -t1", `mkfifo in out
echo sent >in & srun -i in cat
srun -o out sh -c 'touch runs; sleep 600' & waits '[ -e runs ]'
kill $!; wait $!; echo $?; srun -Q echo free`)
	if text != "sent\n143\nfree\n" {
		t.Errorf("%q", text)
	}
}

func TestElementsAreNamedByTheirIndex(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	c.Must(c.Dir, "sbatch", "-W", "-a", "4-6", "--wrap", "echo I am $SLURM_ARRAY_TASK_ID")
	for name, want := range map[string]string{"1_4": "I am 4\n", "1_5.batch": "I am 5\n", "1_6": "I am 6\n", "1_7": ""} {
		if out := c.Run(c.Dir, "muster", "logs", name); out.Stdout != want || (out.Code != 0) != (want == "") {
			t.Errorf("%s: %+v", name, out)
		}
	}
	c.Must(c.Dir, "sbatch", "-H", "-a", "1-2", "--wrap", "true")
	c.Must(c.Dir, "muster", "why", "4_1")
	if out := c.Run(c.Dir, "muster", "logs", "-f", "4_1"); !strings.Contains(out.Stderr, "has not started") {
		t.Errorf("it would follow another element: %+v", out)
	}
}

func TestWhatAPrologBeganEndsWithItsAgent(t *testing.T) {
	t.Parallel()
	mark := fmt.Sprintf("60.%d", os.Getpid())
	c := withProlog(t, "sleep 0.5; sleep "+mark+"; true")
	runs := func() bool {
		return len(processes(func(args []string) bool { return slices.Equal(args, []string{"sleep", mark}) })) > 0
	}
	c.Must(c.Dir, "sbatch", "-w", "n2", "--wrap", "true")
	c.Eventually(20*time.Second, "the prolog runs", runs)
	if err := syscall.Kill(c.Process("n2").Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.Eventually(20*time.Second, "its child has ended", func() bool { return !runs() })
}

func TestUnbufferedOutputIsATerminalThatChangesNothing(t *testing.T) {
	t.Parallel()
	pty(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	batch(t, c, "-n1", `set -e; head -c 3000000 /dev/urandom >data
srun -u sh -c 'test -t 1 && cat data >/dev/stdout' | cmp - data
srun test ! -t 1`)
}

func TestTheEpilogOfATaskThatEndsItsStepRunsToItsEnd(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	epilog := c.Script("epilog", "#!/bin/sh\nsleep 0.5 && echo after $SLURM_PROCID\n")
	if out := c.Run(c.Dir, "srun", "-K", "-N2", "--task-epilog", epilog, "sh", "-c", "[ $SLURM_PROCID = 1 ] && sleep 60"); !strings.Contains(out.Stdout, "after 0") {
		t.Errorf("%+v", out)
	}
}
