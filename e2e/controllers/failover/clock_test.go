package failover

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/wallclock"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// clockCluster has daemons whose wall clocks can be stepped. Commands always see the real time.
type clockCluster struct {
	*cluster.Cluster
	t *testing.T
}

func upWithClocks(t *testing.T, options ...string) clockCluster {
	if err := wallclock.Probe(); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	return clockCluster{cluster.Up(t, options...), t}
}

func (c clockCluster) await(what string, holds func() bool) {
	c.t.Helper()
	c.Eventually(cluster.Slack(40*time.Second), what, holds)
}

func (c clockCluster) awaitOutput(text string, args ...string) {
	c.t.Helper()
	c.await(text, func() bool { return strings.Contains(c.Run(c.Dir, "muster", args...).Stdout, text) })
}

func (c clockCluster) shift(by time.Duration, daemons ...string) {
	for _, name := range daemons {
		c.await("the clock is shifted", func() bool { return wallclock.Shift(c.Process(name).Pid, int32(by.Seconds())) == nil })
	}
}

func (c clockCluster) isStateAhead(by time.Duration) bool {
	answer, err := c.Client().Jobs().ListJobs(c.t.Context(), &apiv1.ListJobsRequest{})
	return err == nil && (time.Until(answer.Info.StateTime.AsTime())-by).Abs() < time.Minute
}

// runStepsDuring fails unless a job that starts one step after another outlasts the faults.
func (c clockCluster) runStepsDuring(faults func()) {
	script := c.Script("job.sh", "#!/bin/sh -e\nuntil [ -e done ]; do srun echo step; sleep 1; done\nsrun echo last\n[ -z \"${SLURM_RESTART_COUNT#0}\" ]\n")
	id := c.Must(c.Dir, "sbatch", "--parsable", "--requeue", "-N2", "-t30", script)
	c.WaitState(cluster.Slack(20*time.Second), id, "RUNNING")
	c.Must(c.Dir, "srun", "--jobid", id, "--overlap", "sleep", "2") // A new controller confirms its time within a second.
	faults()
	c.Script("done", "")
	c.WaitState(cluster.Slack(20*time.Second), id, "COMPLETED")
	if !c.isStateAhead(0) {
		c.t.Fatal("the state has followed a wrong clock")
	}
}

func TestOnlyAMajorityOfControllersStepsTheClustersTime(t *testing.T) {
	c := upWithClocks(t, "--nodes", "3", "--controllers", "3")
	c.Must(c.Dir, "muster", "certs", "import-key", "ca/ca-key.pem")
	c.runStepsDuring(func() {
		for step, alarm := range map[time.Duration]string{time.Hour: " by +3", -time.Hour: " by -3"} {
			leader := c.Leader()
			c.shift(step, leader, "n1")
			c.awaitOutput(leader+alarm, "cluster", "status")
			c.awaitOutput("CLOCK_OFF", "nodes", "--json")
			c.shift(0, leader, "n1")
		}
	})

	// Now agents and commands are an hour behind, and new certificates lie in their future.
	c.shift(time.Hour, "c1", "c2", "c3")
	c.await("the state follows", func() bool { return c.isStateAhead(time.Hour) })
	srunWorks := func() bool { return c.Run(c.Dir, "srun", "-N2", "echo", "ran").Stdout == "ran\nran\n" }
	c.await("srun works", srunWorks)
	c.Must(c.Dir, "muster", "certs", "renew")
	c.Dev("kill", "n1")
	c.Dev("start", "n1")
	c.await("srun works with new certificates and a new agent", srunWorks)
}

func TestTheOnlyControllerFollowsAStepThatTheNodesConfirm(t *testing.T) {
	c := upWithClocks(t, "--nodes", "3", "--controllers", "1")
	c.runStepsDuring(func() {
		c.shift(time.Hour, "n1") // as if on the controller's host
		c.shift(-time.Hour, "n2")
		c.awaitOutput("CLOCK_OFF", "nodes", "show", "n1")
		c.awaitOutput("CLOCK_OFF", "nodes", "show", "n2")
		c.shift(time.Hour, "c1")
		c.awaitOutput("c1 by +3600 s", "cluster", "status")
		c.Must(c.Dir, "srun", "sleep", "6") // The controller counts the nodes every 5 s.
		c.shift(-time.Hour, "c1")
		c.awaitOutput("c1 by -3600 s", "cluster", "status")
		c.shift(0, "c1")
	})
	c.shift(time.Hour, "c1", "n1", "n2", "n3")
	c.await("the state follows", func() bool { return c.isStateAhead(time.Hour) })

	c.shift(0, "c1", "n1", "n2", "n3")
	c.await("the cluster's time is set back", func() bool {
		answer, err := c.Client().Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{})
		return err == nil && time.Until(answer.ControllerTime.AsTime()) < time.Minute
	})
	for _, node := range []string{"n1", "n2", "n3"} { // Each has had the new time with this order.
		c.await("srun works", func() bool { return c.Run(c.Dir, "srun", "-w", node, "echo", "ran").Stdout == "ran\n" })
	}
	if !c.isStateAhead(time.Hour) {
		t.Error("the state's time went back")
	}
}

func TestCommandsWorkOnALoginHostWithAWrongClock(t *testing.T) {
	c := upWithClocks(t, "--nodes", "0", "--pool", "1", "--controllers", "1")
	c.await("the agent has published the time", func() bool {
		_, err := os.Stat(filepath.Join(filepath.Dir(c.Process("login").Sockets[0]), "clock"))
		return err == nil
	})
	for _, step := range []time.Duration{2 * time.Hour, -2 * time.Hour} { // beyond the lifetime of a token
		c.shift(step, "login")
		c.Must(c.Dir, "sbatch", "--hold", "--wrap", "true")
	}
}
