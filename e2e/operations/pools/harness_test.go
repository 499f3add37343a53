package pools

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	down     = apiv1.PowerState_POWER_STATE_DOWN
	starting = apiv1.PowerState_POWER_STATE_STARTING
	up       = apiv1.PowerState_POWER_STATE_UP
	stopping = apiv1.PowerState_POWER_STATE_STOPPING
)

// patience bounds every wait. Nothing here takes nearly as long.
var patience = cluster.Slack(60 * time.Second)

// The tests mostly wait for timers, so more of them than there are CPUs can run at a time.
func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "4") // The flag exists, and the command line overrides it.
	m.Run()
}

// elastic is a cluster without fixed nodes. Its pool has the nodes p[1-8].
type elastic struct {
	*cluster.Cluster
	t   *testing.T
	api *client.Client
}

func startCluster(t *testing.T, flags ...string) *elastic {
	c := cluster.Up(t, append([]string{"--nodes", "0"}, flags...)...)
	return &elastic{Cluster: c, t: t, api: c.Client()}
}

// writeConfiguration returns the path of a configuration for `muster dev up --config`.
func writeConfiguration(t *testing.T, settings *apiv1.Settings, pools ...*apiv1.NodePool) string {
	text, err := protojson.Marshal(&apiv1.Configuration{
		ClusterName: "dev", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}, Settings: settings, NodePools: pools,
	})
	must(t, err)
	path := filepath.Join(t.TempDir(), "configuration.json")
	must(t, os.WriteFile(path, text, 0o644))
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *elastic) await(what string, holds func() bool) {
	c.t.Helper()
	c.Eventually(patience, what, holds)
}

// nodesIn returns the nodes in a power state, or none while there is no leader.
func (c *elastic) nodesIn(state apiv1.PowerState) []*apiv1.Node {
	answer, _ := c.api.Cluster().ListNodes(c.t.Context(), &apiv1.ListNodesRequest{})
	return slices.DeleteFunc(answer.GetNodes(), func(n *apiv1.Node) bool { return n.GetPower().GetState() != state })
}

func (c *elastic) awaitNodes(count int, state apiv1.PowerState) (nodes []*apiv1.Node) {
	c.t.Helper()
	c.await("the expected number of nodes is "+state.String(), func() bool {
		nodes = c.nodesIn(state)
		return len(nodes) == count
	})
	return nodes
}

// job runs one task on each of its nodes, and ends when the test lets it.
type job struct {
	c       *elastic
	id, dir string
}

func (c *elastic) submit(options ...string) job {
	c.t.Helper()
	dir, err := os.MkdirTemp(c.Dir, "job-")
	must(c.t, err)
	script := `srun sh -c 'echo $SLURMD_NODENAME' >ranks && mv ranks attempt-$MUSTER_ATTEMPT; until [ -e end ]; do sleep 0.1; done`
	id := c.Must(dir, "sbatch", append([]string{"--parsable", "--wrap", script}, options...)...)
	return job{c: c, id: id, dir: dir}
}

// awaitAttempt returns the nodes on which the tasks of an attempt have run.
func (j job) awaitAttempt(number string) (nodes []string) {
	j.c.t.Helper()
	j.c.await("attempt "+number+" of job "+j.id+" has run its tasks", func() bool {
		nodes = readWords(filepath.Join(j.dir, "attempt-"+number))
		return len(nodes) > 0
	})
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

func (j job) finish() {
	j.c.t.Helper()
	must(j.c.t, os.WriteFile(filepath.Join(j.dir, "end"), nil, 0o644))
	j.c.WaitState(patience, j.id, "COMPLETED")
}

func readWords(path string) []string {
	text, _ := os.ReadFile(path) // A missing file has none.
	return strings.Fields(string(text))
}

// stage is a moment in the life of a pool's machines.
type stage string

const (
	noStage        stage = "never"
	stageRequested stage = "requested"
	stageIssued    stage = "issued"
	stageBooting   stage = "booting"
	stageRunning   stage = "running"
	stageIdle      stage = "idle"
	stageStopping  stage = "stopping"
)

// machines is the provider's side, as a test sees and holds it.
type machines interface {
	// created counts all machines so far, and existing those that have not been stopped.
	created() int
	existing() int
	// hold keeps the provider from passing a stage until the function is called.
	hold(at stage) (proceed func())
	// awaitCall waits until the provider is in its held call.
	awaitCall(at stage)
}

// runCycle takes a 4-node job from no machines to no machines, and kills the leader at one stage.
func (c *elastic) runCycle(provider machines, killAt stage) {
	c.t.Helper()
	c.t.Logf("the leader is killed: %s", killAt)
	createdBefore := provider.created()
	leader := c.Process(c.Leader())
	proceed := func() {}
	killLeaderAt := func(at stage, awaitStage func()) {
		if at != killAt {
			return
		}
		awaitStage()
		process, err := os.FindProcess(leader.Pid) // `muster dev kill` would wait for a hold of the local provider.
		must(c.t, err)
		must(c.t, process.Kill())
		c.await("another controller leads", func() bool { return !slices.Contains([]string{"", leader.Name}, c.Status().Leader) })
		proceed()
		c.Dev("start", leader.Name)
	}

	// The leader issues a request within milliseconds, so it may get that far before it is killed at stageRequested.
	if slices.Contains([]stage{stageRequested, stageIssued, stageBooting}, killAt) {
		proceed = provider.hold(killAt)
	}
	job := c.submit("-N4")
	killLeaderAt(stageRequested, func() { c.await("nodes are requested", func() bool { return len(c.nodesIn(down)) == 4 }) })
	killLeaderAt(stageIssued, func() { provider.awaitCall(stageIssued) })
	killLeaderAt(stageBooting, func() {
		c.await("the start is accepted", func() bool {
			nodes := c.nodesIn(starting)
			return len(nodes) > 0 && nodes[0].Power.AcceptTime != nil
		})
	})
	if nodes := job.awaitAttempt("1"); len(nodes) != 4 || provider.existing() != 4 {
		c.t.Fatalf("the job runs on %v, and %d machines exist", nodes, provider.existing())
	}
	killLeaderAt(stageRunning, func() {})
	if killAt == stageStopping {
		proceed = provider.hold(killAt)
	}
	job.finish()
	killLeaderAt(stageIdle, func() {})
	killLeaderAt(stageStopping, func() { provider.awaitCall(stageStopping) })
	c.await("the machines are gone", func() bool { return provider.existing() == 0 })
	if created := provider.created() - createdBefore; created != 4 {
		c.t.Fatalf("%d machines were created for a job with 4 nodes", created)
	}
}
