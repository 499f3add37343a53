package pods

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/ops/backup"
)

const firstClusterFile = `cluster_name: lab
partitions:
  - {name: main, nodes: ALL, default: true}
  - {name: old, nodes: ALL}
accounts:
  - {name: physics}
`

const secondClusterFile = `cluster_name: lab
partitions:
  - {name: main, nodes: ALL, default: true}
  - {name: new, nodes: ALL}
`

const (
	listPartitions = `scontrol -o show partition | cut -d' ' -f1 | cut -d= -f2 | sort | xargs`
	mainMaxTime    = `scontrol show partition main | grep -o 'MaxTime=[^ ]*'`
)

// The steps share one cluster, and each leaves it with three ready controllers.
func TestControllerPodsKeepOneClusterWithoutAnOperator(t *testing.T) {
	t.Parallel()
	r := newRelease(t, firstClusterFile, "c0", "c1", "c2")
	c0, c1, c2 := r.controllers[0], r.controllers[1], r.controllers[2]
	login := r.newLoginPod("login0")

	t.Log("Pods start in any order, and nothing is founded while a controller is missing.")
	login.start()
	c2.start()
	c0.start()
	r.checkWaitsWithoutFounding(c0)
	c1.start()
	r.awaitReady(c0, c1, c2, login)
	clusterID := c0.awaitClusterID()
	r.checkOneCluster(clusterID)
	c1.mustPrint("sacctmgr -nP show account physics format=account", "physics")
	recipient := r.checkRecoveryKey()

	r.checkLoginPodComesBack(login)

	t.Log("A rolling update leaves what an operator changed.")
	c1.Must("scontrol update PartitionName=main MaxTime=60 && scontrol create PartitionName=extra Nodes=ALL")
	r.rollControllers()
	c1.mustPrint(mainMaxTime, "MaxTime=01:00:00")

	t.Log("The first controller loses its volume while the others are unreachable.")
	c1.Kill()
	c2.Kill()
	c0.Wipe()
	c0.start()
	r.checkWaitsWithoutFounding(c0)
	c1.start()
	c1.awaitLog("quorum lost")
	if c1.probe("readyz") || !c1.probe("healthz") {
		t.Error("a controller without a quorum must be alive and not ready")
	}
	c2.start()
	r.awaitReady(r.controllers...)
	r.checkOneCluster(clusterID)
	c0.mustPrint(mainMaxTime, "MaxTime=01:00:00")
	c0.mustPrint("muster backup key", recipient)

	t.Log("Another controller loses its volume.")
	c2.Wipe()
	c2.start()
	r.awaitReady(r.controllers...)
	r.checkOneCluster(clusterID)

	t.Log("A changed cluster file is applied, unless it has a mistake.")
	r.write("cluster.yaml", "partitions: [{name: main, nodez: ALL}]\n")
	c0.awaitLog("the cluster file was not applied")
	r.write("cluster.yaml", secondClusterFile)
	c0.awaitPartitions("extra main new")

	t.Log("All controllers get new addresses at once, while a node and a login host keep running.")
	node := r.newNodePod("n1", r.createNodeToken())
	node.start()
	r.awaitReady(node)
	for i, c := range r.controllers {
		c.Kill()
		c.Address = fmt.Sprint("10.0.0.", 100+i)
	}
	for _, c := range r.controllers {
		c.start()
	}
	r.awaitReady(r.controllers...)
	r.checkOneCluster(clusterID)
	r.site.Eventually("a job runs", func() bool { return login.RunAs(hosts.OrdinaryUser, "srun hostname").Stdout == "n1\n" })

	t.Log("A pod fails when its daemon dies.")
	c1.signal("muster-controll", syscall.SIGKILL)
	if code := c1.exitCode(); code == 0 || !strings.Contains(c1.log(), "muster-controller ended") {
		t.Errorf("exit code %d after the controller's death:\n%s", code, c1.log())
	}
}

func TestEmptyPodsJoinWithTheSecretOfARotatedCA(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0", "c1", "c2")
	r.startControllers()
	c0, c2 := r.controllers[0], r.controllers[2]
	clusterID := c0.awaitClusterID()
	c0.Must("muster certs rotate-ca")

	c2.Wipe()
	c2.start()
	c2.awaitLog("serving the console")
	c2.terminate()
	tlsDir := filepath.Join(c0.Layout.ControllerDir(), "tls")
	c0.Must(fmt.Sprintf("cp %[1]s/ca.pem %[2]s/ca.crt && cp %[1]s/ca-key.pem %[2]s/ca.key && cp %[1]s/ca.pem %[3]s/ca.crt",
		tlsDir, r.path("controller-secrets"), r.path("login-secrets")))
	login := r.newLoginPod("login0")
	login.start()
	c2.start()
	r.awaitReady(c2, login)
	r.checkOneCluster(clusterID)
}

func (r *release) createNodeToken() string {
	return regexp.MustCompile(`muster1\.node\.\S+`).FindString(r.controllers[0].Must("muster join-token create --role node"))
}

func (r *release) checkWaitsWithoutFounding(first *pod) {
	r.t.Helper()
	r.site.Eventually("the first controller decides", func() bool {
		return first.clusterID() != "" || strings.Contains(first.log(), "waiting to bootstrap")
	})
	if first.clusterID() != "" {
		r.t.Fatalf("%s founded a cluster although another controller does not answer", first.Name)
	}
	if first.probe("readyz") || !first.probe("healthz") {
		r.t.Error("a controller that waits for the others must be alive and not ready")
	}
}

// checkOneCluster expects that all controllers were ready, and so vote.
func (r *release) checkOneCluster(clusterID string) {
	r.t.Helper()
	for _, c := range r.controllers {
		if got := c.awaitClusterID(); got != clusterID {
			r.t.Fatalf("%s belongs to cluster %q, want %q", c.Name, got, clusterID)
		}
	}
	members := r.controllers[0].Must("muster cluster members")
	voters := regexp.MustCompile(` (leader|voter) `).FindAllString(members, -1)
	if len(voters) != len(r.controllers) {
		r.t.Fatalf("%d controllers vote, want %d:\n%s", len(voters), len(r.controllers), members)
	}
}

// checkRecoveryKey returns the key's public half.
func (r *release) checkRecoveryKey() string {
	first := r.controllers[0]
	path := filepath.Join(first.Layout.Root, "var/lib/muster/recovery-key")
	first.mustPrint("stat -c %a "+path, "600")
	text, err := os.ReadFile(path)
	must(r.t, err)
	key, err := backup.ParseRecoveryKey(string(text))
	must(r.t, err)
	first.mustPrint("muster backup key", key.Recipient())
	for _, c := range r.controllers {
		if strings.Contains(c.log(), "AGE-SECRET-KEY") {
			r.t.Errorf("%s logs the recovery key", c.Name)
		}
	}
	must(r.t, os.Remove(path))
	return key.Recipient()
}

func (r *release) checkLoginPodComesBack(login *pod) {
	r.t.Log("A login pod is untrusted, and is the same host after it is recreated, or removed and recreated.")
	admin := r.controllers[0]
	if outcome := login.Run("scontrol create PartitionName=mine Nodes=ALL"); !strings.Contains(outcome.Stderr, "trusted") {
		r.t.Errorf("root on a login pod: exit %d: %s", outcome.Code, outcome.Stderr)
	}
	for _, step := range []string{"true", "muster hosts remove login0", "true"} {
		login.Wipe()
		admin.Must(step)
		login.start()
		r.awaitReady(login)
		login.MustAs(hosts.OrdinaryUser, "squeue")
	}
	admin.mustPrint("muster hosts | grep -c login0", "1")
}

// rollControllers restarts the controllers as a StatefulSet does: the next one goes when the last one is ready.
func (r *release) rollControllers() {
	for _, c := range slices.Backward(r.controllers) {
		c.terminate()
		if !strings.Contains(c.log(), "msg=leaving") {
			r.t.Errorf("%s did not shut down in order:\n%s", c.Name, c.log())
		}
		c.start()
		r.awaitReady(c)
	}
}
