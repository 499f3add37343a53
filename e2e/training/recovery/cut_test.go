package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of these tests: a lease and a fence window that are short, but not so short that a busy machine ends them.
const (
	lease  = 2 * time.Second
	window = time.Second
)

// ranker is a rank that holds a lock and writes down where and in which attempt it runs. Two attempts at once show as a file "twice.RANK".
const ranker = `#!/bin/sh
exec 9> lock.$SLURM_PROCID
flock -n 9 || touch twice.$SLURM_PROCID
echo "$SLURM_RESTART_COUNT:$SLURMD_NODENAME:$$" >> ranks.$SLURM_PROCID
while [ ! -e stop ]; do date +%s%N > beat.$SLURM_PROCID; sleep 0.05; done
`

// watched is a job of several ranks, one on each node. What they write is in a folder of their own.
type watched struct {
	*cluster.Cluster
	t     *testing.T
	dir   string
	id    string
	ranks int
}

// start submits a gang whose ranks run a command, and waits until they do.
func start(t *testing.T, c *cluster.Cluster, command string, ranks int, options ...string) *watched {
	t.Helper()
	g := &watched{Cluster: c, t: t, ranks: ranks}
	var err error
	if g.dir, err = os.MkdirTemp(c.Dir, "gang"); err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(g.dir, "batch")
	if err := os.WriteFile(script, []byte("#!/bin/sh\nexec srun "+command+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	options = append([]string{"--parsable", fmt.Sprint("-N", ranks), "--ntasks-per-node=1"}, options...)
	g.id = c.Must(g.dir, "sbatch", append(options, script)...)
	g.begun(1, cluster.Slack(20*time.Second))
	return g
}

// life is one start of a rank.
type life struct {
	node string
	pid  int
}

// lives returns the starts of a rank, the first first.
func (g *watched) lives(rank int) (all []life) {
	text, err := os.ReadFile(filepath.Join(g.dir, fmt.Sprint("ranks.", rank)))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		g.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		pid, err := strconv.Atoi(fields[len(fields)-1])
		if err != nil || len(fields) != 3 {
			g.t.Fatalf("rank %d wrote %q", rank, line)
		}
		all = append(all, life{fields[1], pid})
	}
	return all
}

// begun waits until every rank was started that many times.
func (g *watched) begun(times int, bound time.Duration) {
	g.t.Helper()
	g.Eventually(bound, fmt.Sprintf("every rank has begun %d times", times), func() bool {
		for rank := range g.ranks {
			if len(g.lives(rank)) < times {
				return false
			}
		}
		return true
	})
}

// beat returns when a rank gave its last sign.
func (g *watched) beat(rank int) time.Time {
	text, err := os.ReadFile(filepath.Join(g.dir, fmt.Sprint("beat.", rank)))
	if err != nil {
		return time.Time{}
	}
	ns, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return time.Time{} // caught between truncating and writing
	}
	return time.Unix(0, ns)
}

// unharmed checks that the same processes run as in the beginning, and go on.
func (g *watched) unharmed() {
	g.t.Helper()
	now := time.Now()
	for rank := range g.ranks {
		lives := g.lives(rank)
		if len(lives) != 1 || syscall.Kill(lives[0].pid, 0) != nil {
			g.t.Errorf("rank %d of job %s does not run as it was started: %v", rank, g.id, lives)
			continue
		}
		g.Eventually(cluster.Slack(5*time.Second), fmt.Sprintf("rank %d goes on", rank), func() bool { return g.beat(rank).After(now) })
	}
}

// never checks that no two attempts ran at once.
func (g *watched) never() {
	g.t.Helper()
	if twice, err := filepath.Glob(filepath.Join(g.dir, "twice.*")); err != nil || len(twice) > 0 {
		g.t.Errorf("two attempts ran at once: %v, %v", twice, err)
	}
}

// finish lets the job end and checks that it began as often as it should have.
func (g *watched) finish(restarts uint32) {
	g.t.Helper()
	if err := os.WriteFile(filepath.Join(g.dir, "stop"), nil, 0o644); err != nil {
		g.t.Fatal(err)
	}
	g.WaitState(cluster.Slack(30*time.Second), g.id, "COMPLETED", "FAILED", "CANCELLED")
	if state, exit := g.JobState(g.id); state != "COMPLETED" || exit != "0:0" {
		g.t.Errorf("job %s ended as %s %s", g.id, state, exit)
	}
	if got := g.job().Status.Restarts; got != restarts {
		g.t.Errorf("job %s began again %d times, not %d", g.id, got, restarts)
	}
	g.never()
}

func (g *watched) job() *apiv1.Job {
	g.t.Helper()
	id, err := strconv.ParseUint(g.id, 10, 32)
	if err != nil {
		g.t.Fatal(err)
	}
	answer, err := g.Client().Jobs().GetJob(context.Background(), &apiv1.GetJobRequest{JobId: uint32(id)})
	if err != nil {
		g.t.Fatal(err)
	}
	return answer.Job
}

// TestWithoutAnyControllerNoJobStops: also not those that stop themselves, because nobody has a lease then. 30 leases long. One agent stands still
// meanwhile, without a lease keeper: the supervisors of its node ask the others by themselves.
func TestWithoutAnyControllerNoJobStops(t *testing.T) {
	t.Parallel()
	short := 500 * time.Millisecond
	c := cluster.Up(t, "--nodes", "4", "--lease", short.String(), "--fence-window", "3s")
	rank := c.Script("rank.sh", ranker)
	jobs := []*watched{start(t, c, rank, 3, "--requeue"), start(t, c, rank, 2, "--no-requeue")}
	unharmed := func() {
		for _, g := range jobs {
			g.unharmed()
		}
	}
	controllers := []string{}
	for _, p := range c.Status().Processes {
		if p.Role == "controller" {
			controllers = append(controllers, p.Name)
			c.Dev("kill", p.Name)
		}
	}
	silent := jobs[0].lives(2)[0].node
	c.Silence(silent)
	time.Sleep(30 * short)
	unharmed()
	c.Dev("resume", silent)
	for _, name := range controllers {
		c.Dev("start", name)
	}
	c.Leader()
	time.Sleep(4 * short) // what the new leader decides, it has decided
	unharmed()
	for _, g := range jobs {
		g.finish(0)
	}
}

// TestAnAgentStandsStillAndItsRanksEndBeforeTheyBeginElsewhere: without a lease keeper the supervisors hear nothing, ask the other nodes, which have leases, and stop the
// ranks at the deadline.
func TestAnAgentStandsStillAndItsRanksEndBeforeTheyBeginElsewhere(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "4", "--lease", lease.String(), "--fence-window", window.String(), "--lost-after", "5s")
	g := start(t, c, c.Script("rank.sh", ranker), 2, "--requeue", "--exclude=n1") // commands speak with the agent of n1
	silent := g.lives(1)[0]
	c.Silence(silent.node)
	paused := time.Now()
	g.begun(2, cluster.Slack(20*time.Second))
	if again := g.lives(1)[1]; again.node == silent.node {
		t.Errorf("the rank began again on the silent node %s", silent.node)
	}
	if err := syscall.Kill(silent.pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the process of the attempt before is still there: %v", err)
	}
	t.Logf("ranks run again %v after the agent stood still", time.Since(paused))
	g.never()
	c.Dev("resume", silent.node)
	g.finish(1)
}

// TestAnAgentComesBackWhenItsRanksHaveStopped: before the node is lost. That its ranks were stopped is no error of the job, though all that the script
// on the other node could see is that its srun failed.
func TestAnAgentComesBackWhenItsRanksHaveStopped(t *testing.T) {
	t.Parallel()
	c := cluster.Up(t, "--nodes", "4", "--lease", lease.String(), "--fence-window", window.String())
	g := start(t, c, "-N1 -n1 -r1 "+c.Script("rank.sh", ranker), 1, "-N2", "--requeue", "--exclude=n1")
	silent := g.lives(0)[0]
	c.Silence(silent.node)
	silenced, bound := time.Now(), cluster.Slack(10*time.Second)
	c.Eventually(bound, "the rank has stopped", func() bool { return errors.Is(syscall.Kill(silent.pid, 0), syscall.ESRCH) })
	if took := time.Since(silenced); took > bound { // Safety depends on this bound, so CI must not repeat the test.
		t.Errorf("the rank stopped only after %v", took)
	}
	c.Dev("resume", silent.node)
	g.begun(2, cluster.Slack(20*time.Second))
	g.finish(1)
}

// TestANodeCutOffFromEverythingEndsItsRanksAndIsNotHeard: the gang's other node says that it is gone, so the job does not wait until it is lost.
func TestANodeCutOffFromEverythingEndsItsRanksAndIsNotHeard(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	// The window is longer than srun on the other node is given to end: the next attempt is prepared before it may start, and would meet the old ranks.
	c, networks := cluster.UpInNetworks(t, 4, "--lease", lease.String(), "--fence-window", "7s")
	g := start(t, c, c.Script("rank.sh", ranker), 2, "--requeue", "--exclude=n1")
	gone, before := g.lives(1)[0], g.job()
	networks.Cut(gone.node, "management", "training")
	cut := time.Now()
	g.begun(2, cluster.Slack(20*time.Second))
	if again := g.lives(1)[1]; again.node == gone.node {
		t.Errorf("the rank began again on the node %s, which is cut off", gone.node)
	}
	if err := syscall.Kill(gone.pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the process of the attempt before is still there: %v", err)
	}
	t.Logf("ranks run again %v after the node was cut off", time.Since(cut))
	g.never()
	networks.Mend(gone.node, "management", "training")
	checkpoint := filepath.Join(c.Dir, "step-100")
	if err := os.WriteFile(checkpoint, []byte("late"), 0o644); err != nil {
		t.Fatal(err)
	}
	_, err := c.Client().Checkpoints().CommitCheckpoint(context.Background(), &apiv1.CommitCheckpointRequest{
		RequestId: client.NewRequestID(), Checkpoint: &apiv1.Checkpoint{
			JobId: before.Id, Fence: &apiv1.Fence{Attempt: 1}, Step: 100, Path: checkpoint, ManifestHash: "late",
			Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE, Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED,
		},
	})
	if detail := errdetail.Of(err); detail.GetReason() != "FENCE_STALE" {
		t.Errorf("a late checkpoint of the attempt before: %v", err)
	}
	g.finish(1)
}

// TestARackOfTwoFifthsIsCutOffAndNobodyIsReplaced: so many nodes are more than may be lost. They find each other without a lease and go on, and
// the leader gives their work to nobody.
func TestARackOfTwoFifthsIsCutOffAndNobodyIsReplaced(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	c, networks := cluster.UpInNetworks(t, 5, "--lease", lease.String(), "--fence-window", window.String(), "--lost-after", "4s")
	rank := c.Script("rank.sh", ranker)
	inside, across := start(t, c, rank, 2, "--requeue", "-w", "n4,n5"), start(t, c, rank, 2, "--requeue", "-w", "n3,n4")
	networks.Part("n4", "n5")
	time.Sleep(8 * time.Second)
	inside.unharmed()
	across.unharmed()
	if down := c.Must(c.Dir, "sinfo", "-h", "-N", "-t", "down", "-o", "%N"); down != "" {
		t.Errorf("%s was declared lost", down)
	}
	networks.Join("n4", "n5")
	c.Eventually(cluster.Slack(20*time.Second), "the rack answers", func() bool { return c.Must(c.Dir, "sinfo", "-h", "-n", "n4,n5", "-o", "%t") == "mix" })
	inside.unharmed()
	across.unharmed()
	inside.finish(0)
	across.finish(0)
}

// rankVariable makes the test program a rank that speaks with the others over the training network.
const rankVariable = "MUSTER_TEST_RANK"

func TestMain(m *testing.M) {
	if os.Getenv(rankVariable) != "" {
		if err := stepTogether(); err != nil {
			fmt.Fprintln(os.Stderr, "rank", os.Getenv("SLURM_PROCID"), err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// stepTogether is a step of training every 50 ms: rank 0 hears from all others, and answers. Who is not heard for 5 s fails the job.
func stepTogether() error {
	const silence, every = 5 * time.Second, 50 * time.Millisecond
	rank := os.Getenv("SLURM_PROCID")
	ranks, err := strconv.Atoi(os.Getenv("SLURM_NTASKS"))
	if err != nil {
		return err
	}
	master, peers := "master."+os.Getenv("MUSTER_ATTEMPT"), []net.Conn(nil)
	if rank == "0" {
		iface, err := net.InterfaceByName("train")
		if err != nil {
			return err
		}
		addresses, err := iface.Addrs()
		if err != nil {
			return err
		}
		listener, err := net.Listen("tcp", net.JoinHostPort(addresses[0].(*net.IPNet).IP.String(), "0"))
		if err != nil {
			return err
		}
		if err := errors.Join(os.WriteFile("master", []byte(listener.Addr().String()), 0o644), os.Rename("master", master)); err != nil {
			return err
		}
		if err := listener.(*net.TCPListener).SetDeadline(time.Now().Add(4 * silence)); err != nil { // while they are started
			return err
		}
		for range ranks - 1 {
			peer, err := listener.Accept()
			if err != nil {
				return err
			}
			peers = append(peers, peer)
		}
	} else {
		var address []byte
		for end := time.Now().Add(4 * silence); len(address) == 0; time.Sleep(every) {
			if address, err = os.ReadFile(master); err != nil && time.Now().After(end) {
				return err
			}
		}
		peer, err := net.Dial("tcp", string(address))
		if err != nil {
			return err
		}
		peers = append(peers, peer)
	}
	begun, err := os.OpenFile("ranks."+rank, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(begun, "%s:%s:%d\n", os.Getenv("SLURM_RESTART_COUNT"), os.Getenv("SLURMD_NODENAME"), os.Getpid())
	if err := errors.Join(err, begun.Close()); err != nil {
		return err
	}
	for word := []byte{0}; word[0] == 0; time.Sleep(every) {
		if _, err := os.Stat("stop"); err == nil && rank == "0" {
			word[0] = 1 // the last step
		}
		for _, peer := range peers {
			if err := peer.SetDeadline(time.Now().Add(silence)); err != nil {
				return err
			}
			if rank != "0" {
				if _, err := io.ReadFull(peer, word); err != nil {
					return fmt.Errorf("hearing rank 0: %w", err)
				}
			}
			if _, err := peer.Write(word); err != nil {
				return err
			}
			answer := []byte{0}
			if rank == "0" {
				if _, err := io.ReadFull(peer, answer); err != nil {
					return fmt.Errorf("hearing a rank: %w", err)
				}
			}
		}
		if err := os.WriteFile("beat."+rank, fmt.Append(nil, time.Now().UnixNano()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// TestRanksGoOnWhileTheManagementNetworkIsCut: for one node, which reaches the controllers through the others, and for all nodes, none of which
// is replaced then. The ranks speak with each other over the training network all the time.
func TestRanksGoOnWhileTheManagementNetworkIsCut(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	long := 8 * time.Second
	if cluster.Campaign() {
		long = 45 * time.Second
	}
	c, networks := cluster.UpInNetworks(t, 4, "--lease", (3 * time.Second).String(), "--fence-window", (2 * time.Second).String(), "--lost-after", "6s")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	g := start(t, c, fmt.Sprintf("env %s=1 %s", rankVariable, self), 3, "--requeue", "--exclude=n1")
	one := g.lives(2)[0].node
	networks.Cut(one, "management")
	time.Sleep(long)
	g.unharmed()
	if state := c.Must(c.Dir, "sinfo", "-h", "-n", one, "-o", "%t"); state != "mix" {
		t.Errorf("%s speaks with the controllers through others, and is shown as %s", one, state)
	}
	networks.Mend(one, "management")
	for _, node := range []string{"n1", "n2", "n3", "n4"} {
		networks.Cut(node, "management")
	}
	time.Sleep(long)
	g.unharmed()
	for _, node := range []string{"n1", "n2", "n3", "n4"} {
		networks.Mend(node, "management")
	}
	c.Eventually(cluster.Slack(20*time.Second), "all nodes answer", func() bool {
		return c.Must(c.Dir, "sinfo", "-h", "-N", "-t", "mix", "-o", "%N") == strings.Join([]string{g.lives(0)[0].node, g.lives(1)[0].node, one}, "\n")
	})
	g.unharmed()
	g.finish(0)
}
