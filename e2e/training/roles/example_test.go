package roles

import (
	"flag"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var seed = flag.Uint64("seed", 1, "decides the order and the victims of the faults")

// fault returns when the job has got over it.
type fault struct {
	name string
	// restarts is the role in which so many replicas get new steps.
	restarts string
	count    int
	inject   func(j *job, victim *apiv1.ReplicaStatus)
}

var faults = []fault{
	{"a server's crash", "rollout", 1, func(j *job, victim *apiv1.ReplicaStatus) {
		j.crash(victim)
		j.awaitNewStep("rollout", victim)
	}},
	{"a dead node", "rollout", 1, func(j *job, victim *apiv1.ReplicaStatus) {
		j.Dev("kill", victim.NodeList)
		j.await("the node has left", "rollout", func(role *apiv1.RoleStatus) bool {
			return !slices.ContainsFunc(role.Replicas, func(r *apiv1.ReplicaStatus) bool { return r.NodeList == victim.NodeList })
		})
		if addresses := j.mustRole("addresses", "rollout"); strings.Contains(addresses, victim.Address) {
			j.t.Errorf("the dead replica's address %s is still given out", victim.Address)
		}
		j.awaitNewStep("rollout", victim)
	}},
	{"the trainer's crash", "trainer", 1, func(j *job, _ *apiv1.ReplicaStatus) {
		trainer := j.await("the trainer runs", "trainer", func(role *apiv1.RoleStatus) bool { return role.Ready == 1 }).Replicas[0]
		j.crash(trainer)
		j.awaitNewStep("trainer", trainer)
	}},
	{"a killed leader", "", 0, func(j *job, _ *apiv1.ReplicaStatus) {
		leader := j.Leader()
		j.Dev("kill", leader)
		j.Dev("start", leader)
	}},
	{"scaling", "", 0, func(j *job, _ *apiv1.ReplicaStatus) {
		j.mustRole("scale", "rollout", "4")
		j.mustRole("scale", "rollout", "3")
	}},
	{"an update", "reward", 1, func(j *job, _ *apiv1.ReplicaStatus) { j.mustRole("update", "reward") }},
}

func (j *job) awaitNewStep(name string, old *apiv1.ReplicaStatus) {
	j.t.Helper()
	j.await("the replica is back", name, func(role *apiv1.RoleStatus) bool {
		isOld := func(r *apiv1.ReplicaStatus) bool { return r.GetStepId() == old.GetStepId() }
		return isSettled(role) && !slices.ContainsFunc(role.Replicas, isOld)
	})
}

func TestTheRLExampleEndsWithTheSameWeightsUnderFaults(t *testing.T) {
	script := cluster.Files(t, "../../../examples/rl/*")[0]
	export := exportPath(t, "PYTHON="+cluster.Python(t, "pytorch", true), "EXAMPLES="+filepath.Dir(script))
	c := cluster.Up(t, "--nodes=7", "--timing=production")
	j := submit(t, c, export, script, "--steps=600", "--pace=0.15")
	c.Eventually(cluster.Slack(2*time.Minute), "it has saved twice", func() bool { return strings.Contains(j.output(), "step 60 ") })
	random := rand.New(rand.NewPCG(*seed, 0))
	for _, i := range random.Perm(len(faults)) {
		before := map[string]map[uint32]uint32{"trainer": j.stepsOf("trainer"), "rollout": j.stepsOf("rollout"), "reward": j.stepsOf("reward")}
		servers := j.await("the servers are ready", "rollout", isSettled).Replicas
		t.Log(faults[i].name)
		faults[i].inject(j, servers[random.IntN(len(servers))])
		for name, steps := range before {
			after := j.stepsOf(name)
			maps.DeleteFunc(steps, func(id, step uint32) bool { return after[id] == step })
			if want := map[string]int{faults[i].restarts: faults[i].count}[name]; len(steps) != want {
				t.Errorf("%s has restarted %d replicas of %s, want %d", faults[i].name, len(steps), name, want)
			}
		}
	}
	c.WaitState(cluster.Slack(4*time.Minute), j.id, "COMPLETED")
	if _, attempt := j.status("trainer"); attempt != 1 || strings.Count(j.output(), "rank 0 begins after 0 ") != 1 {
		t.Errorf("the job has had %d attempts, or its trainer has started over", attempt)
	}

	if report := c.Must(c.Dir, "muster", "goodput", j.id); !regexp.MustCompile(`Restarts +1\b`).MatchString(report) || !strings.Contains(report, "replacing") {
		t.Errorf("the trainer's restart has cost nothing:\n%s", report)
	}

	plain := submit(t, c, export, script, "--steps=600")
	c.WaitState(cluster.Slack(2*time.Minute), plain.id, "COMPLETED")
	final := regexp.MustCompile(`final policy: .*`)
	if got, want := final.FindString(j.output()), final.FindString(plain.output()); got != want || want == "" {
		t.Errorf("%q, and without faults %q", got, want)
	}
}
