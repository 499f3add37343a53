package recovery

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// awaitOutcome waits until the job of a name has ended or is held, and compares its state and the classes of its attempts, as in
// "COMPLETED HARDWARE -".
func awaitOutcome(t *testing.T, c *cluster.Cluster, name, want string) {
	t.Helper()
	var got string
	var attempts []*apiv1.Attempt
	api := c.Client()
	c.Eventually(cluster.Slack(45*time.Second), "job "+name+" is over", func() bool {
		list, err := api.Jobs().ListJobs(t.Context(), &apiv1.ListJobsRequest{})
		i := slices.IndexFunc(list.GetJobs(), func(job *apiv1.Job) bool { return job.Spec.Name == name })
		if err != nil || i < 0 {
			return false
		}
		answer, err := api.Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: list.Jobs[i].Id})
		status := answer.GetJob().GetStatus()
		got, attempts = strings.TrimPrefix(status.GetState().String(), "JOB_STATE_"), answer.GetAttempts()
		return err == nil && !status.Completing && (status.EndTime != nil || status.Held != 0)
	})
	for _, a := range attempts {
		got += " " + strings.NewReplacer("FAILURE_CLASS_", "", "UNSPECIFIED", "-").Replace(a.Failure.String())
	}
	if got != want {
		t.Errorf("job %s: %s, want %s\n%v", name, got, want, attempts)
	}
}

func awaitFiles(c *cluster.Cluster, names ...string) {
	for _, name := range names {
		eventually(c, name+" exists", func() bool {
			_, err := os.Stat(filepath.Join(c.Dir, name))
			return err == nil
		})
	}
}

// sbatch submits a script to two nodes.
func sbatch(c *cluster.Cluster, name, script string, options ...string) {
	c.Must(c.Dir, "sbatch", append(options, "-J", name, "-N2", "--mem=100", "--wrap", script)...)
}

func TestAKilledSupervisorIsNotBlamedOnTheJobOrTheNode(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	// A task's parent is its supervisor. Rank 0 completes.
	task := c.Script("task", "#!/bin/sh\nif [ $SLURM_PROCID.$MUSTER_ATTEMPT = 1.1 ]; then sleep 1; kill -9 $PPID; sleep 600; fi\n")
	sbatch(c, "ignores", "srun "+task+"; true", "--requeue")
	sbatch(c, "exits", "srun "+task)
	sbatch(c, "once", "srun "+task, "--no-requeue")
	sbatch(c, "recovers", "srun "+task+"; srun true; exit 3")
	sbatch(c, "script", "[ $MUSTER_ATTEMPT = 2 ] || { kill -9 $PPID; sleep 600; }", "--requeue")
	sbatch(c, "always", "kill -9 $PPID; sleep 600", "--requeue", "--stalled-tries=2")
	sbatch(c, "own", "srun sh -c 'kill -9 $$'", "--requeue")
	if outcome := c.Run(c.Dir, "srun", "-J", "alone", "-N2", "--mem=100", task); outcome.Code == 0 {
		t.Errorf("srun succeeded: %+v", outcome)
	}
	for name, want := range map[string]string{
		"ignores": "COMPLETED HARDWARE -", "exits": "COMPLETED HARDWARE -", "once": "NODE_FAIL HARDWARE", "recovers": "FAILED USER_CODE",
		"script": "COMPLETED HARDWARE -", "always": "PENDING HARDWARE HARDWARE HARDWARE", "own": "FAILED USER_CODE", "alone": "NODE_FAIL HARDWARE",
	} {
		awaitOutcome(t, c, name, want)
	}
	checkNothingCharged(t, c, "n1", "n2")
}

func TestAStepThatIsNotPreparedInTimeRestartsItsJob(t *testing.T) {
	t.Parallel()
	timeout := cluster.Slack(2 * time.Second)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--lease", (20 * timeout).String(), "--lost-after", "1h", "--prepare-timeout", timeout.String())
	sbatch(c, "late", "touch runs; until [ -e silent ]; do sleep 0.1; done; srun true", "--requeue")
	awaitFiles(c, "runs")
	c.Silence("n2")
	c.Script("silent", "")
	eventually(c, "the step is late", func() bool {
		return strings.Contains(c.Must(c.Dir, "muster", "show", "job", "1"), "node n2 did not become ready")
	})
	c.Dev("resume", "n2")
	awaitOutcome(t, c, "late", "COMPLETED HARDWARE -")
	checkNothingCharged(t, c, "n1", "n2")
}

func TestOnlyACommandThatMetAnOutageExcusesItsJob(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2", "--lease", "4s")
	commands := map[string]string{"srun": "srun -N1 -n1 true", "squeue": "squeue", "muster": "muster show job 1", "own": "false"}
	for name, command := range commands {
		sbatch(c, name, fmt.Sprintf("[ $MUSTER_ATTEMPT = 2 ] && exit; trap 'touch %s.over' EXIT; touch %[1]s; until [ -e down ]; do sleep 0.1; done; "+
			"MUSTER_TIMEOUT=1 %s", name, command))
		awaitFiles(c, name)
	}
	controller := c.Leader()
	c.Dev("kill", controller)
	c.Script("down", "")
	time.Sleep(4 * time.Second) // Only a gap of a whole lease is an outage.
	for name := range commands {
		awaitFiles(c, name+".over")
	}
	c.Dev("start", controller)
	for _, name := range []string{"srun", "squeue", "muster"} {
		awaitOutcome(t, c, name, "COMPLETED CONTROL_PLANE -")
	}
	awaitOutcome(t, c, "own", "FAILED USER_CODE")
	checkNothingCharged(t, c, "n1", "n2")
}

func TestAnAgentsRestartExcusesNoFailure(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	sbatch(c, "own", "touch runs; until [ -e back ]; do sleep 0.1; done; exit 3", "--requeue")
	awaitFiles(c, "runs")
	c.Dev("kill", "--agent-only", "n2")
	eventually(c, "n1 has been refused", func() bool {
		log, _ := os.ReadFile(c.Process("n1").Log)
		return strings.Contains(string(log), "could not reach n2")
	})
	c.Dev("start", "n2")
	awaitAgents(c, "n2")
	c.Script("back", "")
	awaitOutcome(t, c, "own", "FAILED USER_CODE")
}

func TestAHealedOrRefusingPartitionIsNotBlamedOnTheJob(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("iptables"); err != nil {
		t.Skip("needs the program iptables to refuse connections")
	}
	if !cluster.OwnNetwork(t) {
		return
	}
	c, networks := cluster.UpInNetworks(t, 2, "--controllers", "1")
	failsOnce := func(name, trigger string) string {
		return fmt.Sprintf("touch %s; until [ -e %s ]; do sleep 0.1; done; [ $MUSTER_ATTEMPT = 2 ]", name, trigger)
	}
	sbatch(c, "healed", failsOnce("healed", "mended"), "--requeue")
	sbatch(c, "no-kill", failsOnce("no-kill", "mended"), "--no-kill")
	awaitFiles(c, "healed", "no-kill")
	sbatch(c, "own", "exit 3", "--requeue") // Its failure makes n1 check the task network while that works.
	awaitOutcome(t, c, "own", "FAILED USER_CODE")
	networks.Cut("n2", "training")
	eventually(c, "both jobs have the fault", func() bool {
		return !slices.ContainsFunc([]uint32{1, 2}, func(id uint32) bool {
			answer, err := c.Client().Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: id})
			return err != nil || len(answer.Attempts[0].InfrastructureFaults) == 0
		})
	})
	networks.Mend("n2", "training")
	c.Script("mended", "")
	awaitOutcome(t, c, "healed", "COMPLETED HARDWARE -")
	awaitOutcome(t, c, "no-kill", "NODE_FAIL HARDWARE")

	// Without a script. The task on n2 fails as soon as n1 refuses it.
	c.Must(c.Dir, "muster", "run", "--detach", "--name=refused", "-N2", "--mem=100", "--recover",
		"sh", "-c", "[ $SLURM_PROCID = 0 ] || { "+failsOnce("refused", "rejects")+"; }")
	awaitFiles(c, "refused")
	cluster.IP(t, fmt.Sprintf("netns exec muster-%d-n1 iptables -A INPUT -p tcp -s 10.77.1.2 -j REJECT --reject-with tcp-reset", os.Getpid()))
	c.Script("rejects", "")
	awaitOutcome(t, c, "refused", "COMPLETED HARDWARE -")
	checkNothingCharged(t, c, "n1", "n2")
}

// To the node, a killed srun looks like one behind a partition.
func TestAJobWhoseInputWasClosedEarlyDoesNotComplete(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	for name, input := range map[string]string{"part": "echo one; sleep 40", "whole": "echo one"} {
		line := fmt.Sprintf(`(%s) 2> /dev/null | srun -J %s --mem=100 sh -c 'read line; touch %[2]s; cat; sleep 3' > /dev/null 2>&1 &
			until [ -e %[2]s ]; do sleep 0.1; done; sleep 1; kill -9 $!`, input, name)
		if output, err := runShell(t, c, line); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, output)
		}
	}
	awaitOutcome(t, c, "part", "NODE_FAIL HARDWARE")
	awaitOutcome(t, c, "whole", "COMPLETED -")
	checkNothingCharged(t, c, "n1")
}

func TestACommandThatCannotReadItsInputDoesNotCompleteItsJob(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	for name, command := range map[string]string{"srun": "srun -J srun", "run": "muster run --name=run"} {
		if output, err := runShell(t, c, command+" wc -c < ."); err == nil {
			t.Errorf("%s succeeded: %s", command, output)
		}
		awaitOutcome(t, c, name, "CANCELLED CANCELLED")
	}
}
