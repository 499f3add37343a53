package recovery

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// rank is what each task does: it says from where it begins, and as which process, and goes on until somebody ends it.
const rank = `echo "$$ $SLURMD_NODENAME $MUSTER_CHECKPOINT_STEP" > "$0/$MUSTER_ATTEMPT.$SLURM_PROCID.new"
mv "$0/$MUSTER_ATTEMPT.$SLURM_PROCID.new" "$0/$MUSTER_ATTEMPT.$SLURM_PROCID"
exec sleep 100000`

// gang is a job over whole nodes that recovers, with its directory.
type gang struct {
	t     *testing.T
	c     *cluster.Cluster
	api   *client.Client
	id    uint32
	dir   string
	ranks int
}

// begin starts a gang, and has it save step 7 once it runs.
func begin(t *testing.T, c *cluster.Cluster, name string, ranks, spares uint32) *gang {
	t.Helper()
	g := &gang{t: t, c: c, api: c.Client(), dir: filepath.Join(c.Dir, name), ranks: int(ranks)}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	spec := &apiv1.JobSpec{
		Name: name, Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"/bin/sh", "-c", rank, g.dir}, WorkDir: c.Dir, Requeue: true, AutomaticRecovery: true,
		Resources:   &apiv1.ResourceRequest{NodesMin: ranks, Ntasks: ranks, GpusPerNode: 8},
		TaskOptions: &apiv1.TaskOptions{KillOnBadExit: true},
		Checkpoint:  &apiv1.CheckpointOptions{Directories: []string{g.dir}},
		Recovery: &apiv1.RecoveryPolicy{Spares: spares, Rules: []*apiv1.RecoveryRule{
			{Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE}}},
	}
	answer, err := g.api.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(),
		Jobs: []*apiv1.JobSubmission{{Spec: spec, Environment: []byte("PATH=" + os.Getenv("PATH") + "\x00")}}})
	if err != nil || answer.Results[0].Refusal != nil {
		t.Fatalf("%v, %v", answer, err)
	}
	g.id = answer.Results[0].JobId
	g.execs(1, cluster.Slack(60*time.Second))
	header := `{"w":{"dtype":"U8","shape":[4],"data_offsets":[0,4]}}`
	file := append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header+"good"...)
	if err := os.WriteFile(filepath.Join(g.dir, "new"), file, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(g.dir, "new"), filepath.Join(g.dir, "step-7.safetensors")); err != nil {
		t.Fatal(err)
	}
	return g
}

// task is one rank of an attempt, as it told of itself when it was executed.
type task struct {
	at   time.Time
	pid  int
	node string
	step string
}

// execs waits until every rank of an attempt has been executed.
func (g *gang) execs(attempt int, within time.Duration) (all []task) {
	g.t.Helper()
	for n := range g.ranks {
		path := filepath.Join(g.dir, fmt.Sprintf("%d.%d", attempt, n))
		var info os.FileInfo
		g.c.Eventually(within, fmt.Sprintf("rank %d of attempt %d runs", n, attempt), func() (there bool) {
			var err error
			info, err = os.Stat(path)
			return err == nil
		})
		text, err := os.ReadFile(path)
		if err != nil {
			g.t.Fatal(err)
		}
		words := strings.Split(strings.TrimSuffix(string(text), "\n"), " ")
		pid, err := strconv.Atoi(words[0])
		if err != nil || len(words) != 3 {
			g.t.Fatalf("rank %d says %q", n, text)
		}
		all = append(all, task{info.ModTime(), pid, words[1], words[2]})
	}
	return all
}

// attempts are those of the job, oldest first.
func (g *gang) attempts() []*apiv1.Attempt {
	g.t.Helper()
	answer, err := g.api.Jobs().GetJob(g.t.Context(), &apiv1.GetJobRequest{JobId: g.id})
	if err != nil {
		g.t.Fatal(err)
	}
	return answer.Attempts
}

// end cancels the job and waits until nothing is left of it.
func (g *gang) end() {
	g.t.Helper()
	g.c.Must(g.c.Dir, "scancel", fmt.Sprint(g.id))
	g.c.WaitState(cluster.Slack(60*time.Second), fmt.Sprint(g.id), "CANCELLED")
}

// recovered waits until the second attempt runs everywhere, prints where the time went since something died, and checks what must be so after any
// recovery: one new attempt, from the checkpoint.
func (g *gang) recovered(died time.Time, bound time.Duration) []task {
	g.t.Helper()
	all := g.execs(2, cluster.Slack(max(bound, 10*time.Second)*3))
	last := slices.MaxFunc(all, func(a, b task) int { return a.at.Compare(b.at) }).at
	attempts := g.attempts()
	if len(attempts) != 2 {
		g.t.Fatalf("there are %d attempts", len(attempts))
	}
	first, second := attempts[0], attempts[1]
	var split strings.Builder
	add := func(what string, at time.Time) {
		if !at.IsZero() {
			fmt.Fprintf(&split, ", %s %v", what, at.Sub(died).Round(time.Millisecond))
		}
	}
	add("silence seen", g.logged(died, `msg="node declared silent"`))
	add("ended", first.EndTime.AsTime())
	add("placed", second.PlaceTime.AsTime())
	add("prepared", g.logged(died, `msg="prepared on all nodes"`, fmt.Sprintf("job=%d attempt=2", g.id)))
	add("started", second.StartTime.AsTime())
	load, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		g.t.Fatal(err)
	}
	took := last.Sub(died)
	g.t.Logf("all ranks run again after %v%s (load %s)", took.Round(time.Millisecond), &split, strings.Fields(string(load))[0])
	if took > cluster.Slack(bound) {
		waketest.MissedBound(g.t, "it took %v, more than %v", took, cluster.Slack(bound))
	}
	for n, one := range all {
		if one.step != "7" {
			g.t.Errorf("rank %d begins from step %q, not 7", n, one.step)
		}
	}
	return all
}

// logged returns when a controller first wrote a line with all these words after a time; zero if none did.
func (g *gang) logged(after time.Time, words ...string) (first time.Time) {
	for _, p := range g.c.Status().Processes {
		if p.Role != "controller" {
			continue
		}
		text, err := os.ReadFile(p.Log)
		if err != nil {
			g.t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
				continue
			}
			stamp, _, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			if at, err := time.Parse(time.RFC3339Nano, stamp); err == nil && at.After(after) && (first.IsZero() || at.Before(first)) {
				first = at
			}
		}
	}
	return first
}

func places(all []task) (names []string) {
	for _, one := range all {
		names = append(names, one.node)
	}
	return names
}

// node returns a node as the cluster shows it.
func (g *gang) node(name string) *apiv1.Node {
	g.t.Helper()
	answer, err := g.api.Cluster().ListNodes(g.t.Context(), &apiv1.ListNodesRequest{})
	if err != nil {
		g.t.Fatal(err)
	}
	at := slices.IndexFunc(answer.Nodes, func(n *apiv1.Node) bool { return n.Spec.Name == name })
	return answer.Nodes[at]
}

// TestAGangRunsAgainWithinSeconds has a job of four nodes and a spare lose a rank, a node, and a node together with the leader.
func TestAGangRunsAgainWithinSeconds(t *testing.T) {
	c := cluster.Up(t, "--nodes", "5", "--lease", "2s", "--fence-window", "1s", "--lost-after", "20s")

	t.Run("a rank is killed", func(t *testing.T) {
		g := begin(t, c, "rank", 4, 0)
		before := g.execs(1, 0)
		died := time.Now()
		if err := syscall.Kill(before[2].pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if after := g.recovered(died, 1500*time.Millisecond); !slices.Equal(places(after), places(before)) {
			t.Errorf("it ran on %v, and now on %v", places(before), places(after))
		}
		g.end()
	})
	for _, leaderToo := range []bool{false, true} {
		name, bound, victim := "a node is killed", 5*time.Second, 2
		if leaderToo {
			name, bound, victim = "a node and the leader are killed", 8*time.Second, 3
		}
		t.Run(name, func(t *testing.T) {
			g := begin(t, c, fmt.Sprint("node", victim), 4, 1)
			before := g.execs(1, 0)
			node := before[victim].node
			leader := c.Process(c.Leader())
			var both sync.WaitGroup
			died := time.Now()
			if leaderToo {
				both.Go(func() {
					if err := syscall.Kill(leader.Pid, syscall.SIGKILL); err != nil {
						t.Error(err)
					}
				})
			}
			c.Dev("kill", node) // its agent, supervisors and tasks
			both.Wait()
			after := g.recovered(died, bound)
			want := places(before)
			for _, other := range []string{"n1", "n2", "n3", "n4", "n5"} {
				if !slices.Contains(places(before), other) {
					want[victim] = other
				}
			}
			if !slices.Equal(places(after), want) {
				t.Errorf("it ran on %v, %s died, and now it runs on %v", places(before), node, places(after))
			}
			first := g.attempts()[0]
			if first.Failure != apiv1.FailureClass_FAILURE_CLASS_HARDWARE || first.FaultNode != node {
				t.Errorf("the first attempt ended by %v of node %q: %s", first.Failure, first.FaultNode, first.EndSentence)
			}
			g.end()
			if leaderToo {
				c.Dev("start", leader.Name)
			}
			c.Dev("start", node)
			c.Eventually(cluster.Slack(60*time.Second), node+" may be used again", func() bool {
				n := g.node(node)
				return n.State == apiv1.NodeState_NODE_STATE_UP && !n.Untested
			})
		})
	}
}

// TestTheDefaultBounds loses two nodes of seven, with the lease and the windows that a cluster has if nobody sets any: one of a gang, whose other
// nodes say that they don't reach it, and one that a job has for itself, so that only silence speaks.
func TestTheDefaultBounds(t *testing.T) {
	if !cluster.Campaign() {
		t.Skip("it takes more than a minute of waiting; MUSTER_CAMPAIGN=1 runs it")
	}
	c := cluster.Up(t, "--nodes", "7")
	several, alone := begin(t, c, "several", 4, 0), begin(t, c, "alone", 1, 0)
	lost := []string{several.execs(1, 0)[2].node, alone.execs(1, 0)[0].node}
	died := time.Now()
	for _, node := range lost {
		c.Dev("kill", node)
	}
	several.recovered(died, 20*time.Second)
	alone.recovered(died, 20*time.Second)
	for g, want := range map[*gang]string{several: "none of the job's other nodes can reach it", alone: "tasks on it have self-fenced"} {
		if sentence := g.attempts()[0].EndSentence; !strings.Contains(sentence, want) {
			t.Errorf("it ended because %s, not because %s", sentence, want)
		}
	}
}
