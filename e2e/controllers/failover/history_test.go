package failover

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// historyPatience bounds every wait of these tests; none of them measures time.
const historyPatience = 2 * time.Minute

// copyDisk copies the directory of a controller that does not run, and returns a function that puts the copy back.
func copyDisk(t *testing.T, c *cluster.Cluster, name string) (restore func()) {
	dir := filepath.Join(c.Dir, name)
	if out, err := exec.Command("cp", "-a", dir, dir+".copy").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(dir+".copy", dir); err != nil {
			t.Fatal(err)
		}
	}
}

func submitScript(c *cluster.Cluster, script string, flags ...string) string {
	return c.Must(c.Dir, "sbatch", append([]string{"--parsable", "--mem=1M", "--wrap", script}, flags...)...)
}

func awaitFile(c *cluster.Cluster, name string) {
	c.Eventually(historyPatience, "the file "+name+" exists", func() bool {
		_, err := os.Stat(filepath.Join(c.Dir, name))
		return err == nil
	})
}

func mustBeHigherID(t *testing.T, id, than string) {
	t.Helper()
	a, _ := strconv.Atoi(id)
	b, _ := strconv.Atoi(than)
	if a <= b {
		t.Fatalf("job id %s was given out after %s", id, than)
	}
}

func awaitOutput(c *cluster.Cluster, text string, args ...string) {
	c.Eventually(historyPatience, fmt.Sprintf("muster %v says %q", args, text), func() bool {
		return strings.Contains(c.Run(c.Dir, "muster", args...).Stdout, text)
	})
}

// holdGPUs is a job that takes a moment to save when it is told to end. useGPUs fails if that job is still there.
const (
	holdGPUs = "trap 'sleep 2; rm held; exit' TERM; touch held; while :; do sleep 0.1; done"
	useGPUs  = "test ! -e held"
)

func TestASoleControllerOnAnOldCopyOfItsDisk(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--gpus", "2")
	survivor := submitScript(c, "until [ -e go1 ]; do sleep 0.1; done; srun echo lost; touch did1; until [ -e go2 ]; do sleep 0.1; done; srun touch did2", "-w", "n2")
	finished := submitScript(c, "until [ -e did1 ]; do sleep 0.1; done; exit 3", "-w", "n1")
	c.WaitState(historyPatience, survivor, "RUNNING")
	c.WaitState(historyPatience, finished, "RUNNING")
	c.Dev("kill", "c1")
	restore := copyDisk(t, c, "c1")
	c.Dev("start", "c1")

	c.Script("go1", "")
	c.WaitState(historyPatience, finished, "FAILED")
	submitScript(c, holdGPUs, "-w", "n1", "--gpus=2")
	awaitFile(c, "held")
	unseen := submitScript(c, "true", "--hold")
	c.Dev("kill", "c1")
	restore()
	c.Dev("start", "c1")

	next := submitScript(c, useGPUs, "-w", "n1", "--gpus=2")
	mustBeHigherID(t, next, unseen)
	c.WaitState(historyPatience, next, "COMPLETED")
	awaitOutput(c, "state rollback detected", "cluster", "status")
	awaitOutput(c, "state rollback detected", "nodes", "--json")
	c.WaitState(historyPatience, finished, "FAILED")
	if _, exit := c.JobState(finished); exit != "3:0" {
		t.Errorf("the job that ended in the lost history has the exit %s", exit)
	}
	c.Script("go2", "")
	c.WaitState(historyPatience, survivor, "COMPLETED")
	awaitFile(c, "did2")
}

func TestAJobThatWasEndedInTheLostHistoryIsRequeued(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	// A restart leaves the file NAME.1. Saving and exiting with 0 must not count as completion.
	const script = "trap 'exit 0' TERM; touch $SLURM_JOB_NAME.$SLURM_RESTART_COUNT; srun --overlap sh -c 'trap \"exit 0\" TERM; touch $0.step; sleep 600 & wait' $SLURM_JOB_NAME"
	requeued := submitScript(c, script, "-J", "requeued", "-w", "n1")
	drained := submitScript(c, script, "-J", "drained", "-w", "n2")
	awaitFile(c, "requeued.step")
	awaitFile(c, "drained.step")
	c.Dev("kill", "c1")
	restore := copyDisk(t, c, "c1")
	c.Dev("start", "c1")

	c.Must(c.Dir, "scontrol", "requeuehold", requeued)
	c.Must(c.Dir, "muster", "nodes", "drain", "n2", "--reason", "repair", "--within", "60s")
	c.WaitState(historyPatience, requeued, "PENDING")
	c.WaitState(historyPatience, drained, "PENDING")
	c.Dev("kill", "c1")
	restore()
	c.Dev("start", "c1")

	awaitFile(c, "requeued.1")
	awaitFile(c, "drained.1")
}

func TestARollbackIsFoundAfterTheLogHasPassedWhatTheNodeSaw(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--gpus", "2")
	rerun := submitScript(c, holdGPUs, "-w", "n2", "--gpus=2", "--hold")
	c.Dev("kill", "c1")
	restore := copyDisk(t, c, "c1")
	c.Dev("start", "c1")
	c.Must(c.Dir, "scontrol", "release", rerun) // no job id is used in the history that will be lost
	awaitFile(c, "held")
	seen := c.Process("c1").Index
	c.Dev("stop", "n2")
	c.Dev("kill", "n1")
	c.Dev("kill", "c1")
	restore()
	c.Must(c.Dir, "muster-agent", "leave", "--dir", filepath.Join(c.Dir, "n1")) // n1 cannot tell
	c.Dev("start", "c1")
	c.Dev("start", "n1")
	c.Eventually(historyPatience, "the log is longer than the lost one", func() bool {
		c.Must(c.Dir, "scontrol", "hold", rerun)
		return c.Process("c1").Index > seen+10
	})

	c.Dev("start", "n2")
	c.WaitState(historyPatience, submitScript(c, useGPUs, "-w", "n2", "--gpus=2"), "COMPLETED")
	awaitOutput(c, "state rollback detected", "cluster", "status")
}

func TestAMajorityOnOldStateGivesNoJobIDOutTwice(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1", "--gpus", "2")
	c.Dev("stop", "c2")
	restore := copyDisk(t, c, "c2")
	c.Dev("start", "c2")
	c.Dev("stop", "c3")
	lost := submitScript(c, holdGPUs, "--gpus=2")
	awaitFile(c, "held")
	c.Dev("kill", "c1")
	c.Dev("kill", "c2")
	restore()
	c.Dev("start", "c2")
	c.Dev("start", "c3")

	next := submitScript(c, useGPUs, "--gpus=2")
	mustBeHigherID(t, next, lost)
	c.WaitState(historyPatience, next, "COMPLETED")
	c.Dev("start", "c1")
	c.Dev("stop", "leader")
	awaitOutput(c, "state rollback detected", "cluster", "status")
}

// agentOf starts the agent of node n1 by hand, as an operator would, with other controllers on its command line.
func agentOf(t *testing.T, c *cluster.Cluster, controllers string) *exec.Cmd {
	return exec.Command(filepath.Join(cluster.Bin(t), "muster-agent"), "--dir", filepath.Join(c.Dir, "n1"), "--name", "n1", "--listen", "127.0.0.1:0",
		"--controllers", controllers, "--cpus", "4", "--memory", "1G", "--boot-id", "by-hand")
}

func TestAnAgentUsesTheCurrentControllersForEveryCallAndAfterARestart(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "1")
	only := c.Process("c3").Address
	c.Dev("kill", "n1")
	if out := c.Run(c.Dir, "muster-agent", "leave", "--dir", filepath.Join(c.Dir, "n1")); out.Code != 0 {
		t.Fatal(out.Stderr)
	}
	start := func() (kill func()) {
		agent := agentOf(t, c, only)
		if err := agent.Start(); err != nil {
			t.Fatal(err)
		}
		kill = func() { _, _ = agent.Process.Kill(), agent.Wait() }
		t.Cleanup(kill)
		return kill
	}
	kill := start()
	awaitFile(c, "n1/cluster")
	c.Must(c.Dir, "muster", "nodes", "accept", "n1") // It declares less hardware than `muster dev` did.
	c.Dev("kill", "c3")
	c.WaitState(historyPatience, submitScript(c, "echo first"), "COMPLETED")
	kill()
	start()
	c.WaitState(historyPatience, submitScript(c, "echo second"), "COMPLETED")
}

func TestANodeRefusesAnotherClusterUntilItLeavesItsOwn(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", c.Process("c1").Pid))
	if err != nil {
		t.Fatal(err)
	}
	command, address := strings.Split(strings.TrimSuffix(string(args), "\x00"), "\x00"), c.Process("c1").Address
	if !slices.Contains(command, "--bootstrap") {
		t.Fatalf("the first controller runs as %q", command)
	}
	c.Dev("kill", "n1")
	c.Dev("kill", "c1")
	for _, name := range []string{"id", "raft", "snapshots", "tls/cluster.json"} {
		if err := os.RemoveAll(filepath.Join(c.Dir, "c1", name)); err != nil {
			t.Fatal(err)
		}
	}
	other := exec.Command(command[0], command[1:]...)
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = other.Process.Kill(), other.Wait() })

	agent := agentOf(t, c, address)
	refused := c.RunWith(cluster.Command{Name: "muster-agent", Args: agent.Args[1:], Timeout: historyPatience})
	if refused.Code != 1 || !strings.Contains(refused.Stderr, "muster-agent leave") {
		t.Fatalf("the agent ended with %d:\n%s", refused.Code, refused.Stderr)
	}
	c.Must(c.Dir, "muster-agent", "leave", "--dir", filepath.Join(c.Dir, "n1"))
	c.Dev("start", "n1")
	c.WaitState(historyPatience, submitScript(c, "true"), "COMPLETED")
}
