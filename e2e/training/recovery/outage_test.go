package recovery

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of the tests of agent outages. An outage that lasts longOutage ends every job that has no lease keeper.
const (
	outageLease  = 4 * time.Second
	outageWindow = 3 * time.Second
	longOutage   = outageLease + outageWindow + 2*time.Second
	keptReason   = "agent is away; running jobs continue"
)

func outageFlags(more ...string) []string {
	bounds := []string{"--controllers", "1", "--lease", cluster.Slack(outageLease / 2).String(), "--fence-window", cluster.Slack(outageWindow / 2).String()}
	return append(bounds, more...)
}

// outlast lets an outage go on for longer than a lease and a fence window.
func outlast() { time.Sleep(cluster.Slack(longOutage / 2)) }

func eventually(c *cluster.Cluster, what string, holds func() bool) {
	c.Eventually(cluster.Slack(30*time.Second), what, holds)
}

func reasonOf(c *cluster.Cluster, node string) string {
	return c.Must(c.Dir, "sinfo", "-h", "-R", "-n", node, "-o", "%E")
}

func awaitKeepers(c *cluster.Cluster, nodes ...string) {
	for _, node := range nodes {
		eventually(c, "sinfo -R says that the agent of "+node+" is away", func() bool { return strings.HasPrefix(reasonOf(c, node), keptReason) })
	}
}

func awaitAgents(c *cluster.Cluster, nodes ...string) {
	for _, node := range nodes {
		eventually(c, node+" takes work again", func() bool { return reasonOf(c, node) == "" })
	}
}

func checkNothingCharged(t *testing.T, c *cluster.Cluster, nodes ...string) {
	t.Helper()
	answer, err := c.Client().Cluster().ListNodes(t.Context(), &apiv1.ListNodesRequest{Names: nodes})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range answer.Nodes {
		if len(n.Faults) > 0 || n.LaunchFailures > 0 || n.Untested || n.Drain {
			t.Errorf("node %s was charged: %v", n.Spec.Name, n)
		}
	}
}

func fileText(c *cluster.Cluster, name string) string {
	text, _ := os.ReadFile(filepath.Join(c.Dir, name)) // it may not exist yet
	return string(text)
}

func awaitText(c *cluster.Cluster, name, text string) {
	eventually(c, fmt.Sprintf("%s says %q", name, text), func() bool { return strings.Contains(fileText(c, name), text) })
}

// copyPrograms returns a directory of programs in which the agent and the supervisor may be damaged.
func copyPrograms(t *testing.T) string {
	dir := t.TempDir()
	for _, name := range []string{"muster", "muster-controller", "slurm"} {
		if err := os.Symlink(filepath.Join(cluster.Bin(t), name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"muster-agent", "muster-supervisor"} {
		if out, err := exec.Command("cp", filepath.Join(cluster.Bin(t), name), dir).CombinedOutput(); err != nil {
			t.Fatalf("cp: %v: %s", err, out)
		}
	}
	return dir
}

// crashLoop starts a node's agent again and again and kills it right after its start, until the returned function is called.
func crashLoop(t *testing.T, c *cluster.Cluster, node string) (stop func()) {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", c.Process(node).Pid))
	if err != nil {
		t.Fatal(err)
	}
	args := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")[1:]
	program := filepath.Join(cluster.Bin(t), "muster-agent")
	c.Dev("kill", "--agent-only", node)
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			agent := exec.Command(program, args...)
			if err := agent.Start(); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-time.After(150 * time.Millisecond):
			case <-t.Context().Done():
			}
			_, _ = agent.Process.Kill(), agent.Wait()
			select {
			case <-quit:
				return
			case <-t.Context().Done():
				return
			default:
			}
		}
	}()
	t.Cleanup(func() { <-done })
	return func() { close(quit); <-done }
}

// killKeeper kills a node's lease keeper as soon as it runs.
func killKeeper(t *testing.T, c *cluster.Cluster, node string) {
	keeper := 0
	eventually(c, node+" has a lease keeper", func() bool {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", c.Watchdog(node)))
		_, err := fmt.Sscan(string(children), &keeper)
		return err == nil
	})
	if err := syscall.Kill(keeper, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		t.Fatal(err)
	}
}

// The batch node's agent is stopped, its first keeper is killed and the installed programs are broken; another agent hangs, and a third
// is in a crash loop on a node where its job has no step.
func TestJobsSurviveEveryKindOfAgentOutage(t *testing.T) {
	t.Parallel()
	bin := copyPrograms(t)
	c := cluster.Up(t, outageFlags("--nodes", "4", "--bin", bin)...)
	rank := c.Script("rank.sh", ranker)
	jobs := []*watched{
		start(t, c, rank, 2, "--requeue", "-w", "n2,n3"),
		start(t, c, rank, 2, "--no-requeue", "-w", "n2,n3"),
		start(t, c, "-N1 -n1 "+rank, 1, "-N2", "--requeue", "-w", "n3,n4"),
	}
	for _, name := range []string{"muster-agent", "muster-supervisor"} {
		path := filepath.Join(bin, name)
		if err := errors.Join(os.Remove(path), os.WriteFile(path, []byte("#!/bin/sh\nexit 1\n"), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	stopCrashing := crashLoop(t, c, "n4")
	c.Dev("stop", "n2")
	c.Dev("pause", "n3")
	killKeeper(t, c, "n2")
	outlast()
	for _, g := range jobs {
		g.unharmed()
	}
	awaitKeepers(c, "n2", "n3", "n4")
	if text := c.Must(c.Dir, "muster", "nodes", "n3"); !strings.Contains(text, keptReason) {
		t.Errorf("muster nodes:\n%s", text)
	}
	waiting := c.Must(c.Dir, "sbatch", "--parsable", "-w", "n2", "--wrap", "true")
	eventually(c, "muster why names the absent agent", func() bool { return strings.Contains(c.Must(c.Dir, "muster", "why", waiting), keptReason) })

	stopCrashing()
	c.Dev("resume", "n3")
	c.Dev("start", "--bin", cluster.Bin(t), "n2")
	c.Dev("start", "--bin", cluster.Bin(t), "n4")
	awaitAgents(c, "n2", "n3", "n4")
	c.WaitState(cluster.Slack(30*time.Second), waiting, "COMPLETED")
	for _, g := range jobs {
		g.unharmed()
		g.finish(0)
	}
	checkNothingCharged(t, c)
}

func TestALeaseKeeperCarriesOutOrders(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, outageFlags("--nodes", "2", "--prepare-timeout", cluster.Slack(4*time.Second).String())...)
	api := c.Client()
	urgentTier(t, api, apiv1.PreemptMode_PREEMPT_MODE_REQUEUE)
	submit := func(name, script string, options ...string) string {
		options = append([]string{"--parsable", "--requeue", "-o", name + ".out"}, options...)
		id := c.Must(c.Dir, "sbatch", append(options, c.Script(name, "#!/bin/sh\nset -e\n"+script))...)
		awaitText(c, name+".out", "running")
		return id
	}
	saver := c.Script("saver", "#!/bin/sh\ntrap 'echo saved; exit 0' TERM\necho running\nwhile :; do sleep 0.1; done\n")
	cancelled := submit("cancelled", "exec "+saver, "-w", "n2")
	limited := submit("limited", "exec "+saver, "-w", "n2")
	victim := submit("victim", "srun -N1 -n1 -w n2 "+saver, "-N2", "--gpus-per-node=8")
	beating := submit("beating", "echo running\nuntil [ -e back ]; do muster heartbeat; sleep 0.5; done\n", "-w", "n2", "--hang-timeout=1")
	stepping := submit("stepping", "srun sh -c 'echo running; until [ -e away ]; do sleep 0.1; done; echo written in the outage'\n"+
		"echo first returned\nsrun echo second ran\n", "-w", "n2")

	c.Dev("stop", "n2")
	awaitKeepers(c, "n2")
	c.Script("away", "")
	awaitText(c, "stepping.out", "written in the outage\nfirst returned\n")
	secondStepSince := time.Now()

	c.Must(c.Dir, "scancel", cancelled)
	c.WaitState(cluster.Slack(30*time.Second), cancelled, "CANCELLED")
	awaitText(c, "cancelled.out", "saved")

	setTimeLimit(t, api, limited, 1)
	c.WaitState(cluster.Slack(30*time.Second), limited, "TIMEOUT")

	c.Must(c.Dir, "srun", "-p", "urgent", "-w", "n1", "--gpus=8", "true")
	awaitText(c, "victim.out", "saved")
	if states := c.Must(c.Dir, "sacct", "-D", "-X", "-n", "-P", "-j", victim, "-o", "state"); !strings.HasPrefix(states, "PREEMPTED") {
		t.Errorf("sacct says of the victim:\n%s", states)
	}

	time.Sleep(cluster.Slack(5*time.Second) - time.Since(secondStepSince)) // longer than the prepare timeout
	if text := fileText(c, "stepping.out"); strings.Contains(text, "second ran") {
		t.Errorf("a step started without the agent:\n%s", text)
	}
	c.Dev("start", "n2")
	c.Script("back", "")
	awaitText(c, "stepping.out", "second ran")
	for _, id := range []string{stepping, beating} {
		c.WaitState(cluster.Slack(30*time.Second), id, "COMPLETED")
		if restarts := (&watched{Cluster: c, t: t, id: id}).job().Status.Restarts; restarts != 0 {
			t.Errorf("job %s was restarted %d times", id, restarts)
		}
	}
	checkNothingCharged(t, c)
	c.Must(c.Dir, "scancel", victim)
}

func setTimeLimit(t *testing.T, api *client.Client, job string, seconds uint32) {
	t.Helper()
	var id uint32
	if _, err := fmt.Sscan(job, &id); err != nil {
		t.Fatal(err)
	}
	answer, err := api.Jobs().UpdateJob(t.Context(), &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{id}, Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: seconds},
	})
	if err != nil {
		t.Fatalf("change the time limit: %v, %v", answer, err)
	}
}

// The keepers find each other without a lease at the addresses that their agents announced.
func TestJobsSurviveWithoutAnyAgentOrController(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, outageFlags("--nodes", "3")...)
	g := start(t, c, c.Script("rank.sh", ranker), 2, "--requeue", "-w", "n2,n3")
	c.Dev("kill", "c1")
	c.Dev("stop", "n1")
	c.Dev("stop", "n2")
	c.Dev("pause", "n3")
	outlast()
	g.unharmed()
	c.Dev("resume", "n3")
	c.Dev("start", "c1")
	c.Dev("start", "n1")
	c.Dev("start", "n2")
	awaitAgents(c, "n1", "n2", "n3")
	g.unharmed()
	g.finish(0)
	checkNothingCharged(t, c)
}

func TestANodeThatIsCutOffDuringAnAgentOutageIsReplaced(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	c, networks := cluster.UpInNetworks(t, 4, outageFlags()...)
	g := start(t, c, c.Script("rank.sh", ranker), 2, "--requeue", "--exclude=n1")
	gone := g.lives(1)[0]
	c.Dev("stop", gone.node)
	awaitKeepers(c, gone.node)
	networks.Cut(gone.node, "management", "training")
	g.begun(2, cluster.Slack(40*time.Second))
	if err := syscall.Kill(gone.pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the process of the first attempt is still there: %v", err)
	}
	g.finish(1)
}

// All agents of six nodes are stopped, and one node dies meanwhile. The campaign has the default bounds and an outage of five minutes.
func TestOnlyTheJobOfADeadNodeRestartsWhileAllAgentsAreAway(t *testing.T) {
	t.Parallel()
	flags, half := outageFlags("--nodes", "6"), outlast
	if cluster.Campaign() {
		flags, half = []string{"--nodes", "6"}, func() { time.Sleep(150 * time.Second) }
	}
	c := cluster.Up(t, flags...)
	rank := c.Script("rank.sh", ranker)
	others := []*watched{start(t, c, rank, 3, "--requeue", "-w", "n[1-3]"), start(t, c, rank, 1, "--requeue", "-w", "n4"),
		start(t, c, rank, 2, "--no-requeue", "-w", "n1,n4")}
	affected := start(t, c, rank, 2, "--requeue", "--exclude=n[1-3]", "-w", "n5")
	nodes := []string{"n1", "n2", "n3", "n4", "n5", "n6"}
	for _, node := range nodes {
		c.Dev("stop", node)
	}
	half()
	affected.unharmed()
	c.Dev("kill", "n5")
	half()
	for _, g := range others {
		g.unharmed()
	}
	t.Logf("sinfo -R during the outage:\n%s", c.Must(c.Dir, "sinfo", "-R", "-o", "%N %E"))
	for _, node := range nodes {
		c.Dev("start", node)
	}
	affected.begun(2, cluster.Slack(90*time.Second))
	affected.finish(1)
	for _, g := range others {
		g.unharmed()
		g.finish(0)
	}
	checkNothingCharged(t, c, "n1", "n2", "n3", "n4", "n6")
}
