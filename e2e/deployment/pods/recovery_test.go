package pods

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// The steps are those of docs/operator/kubernetes.md.
func TestControllerPodsAreRecoveredAndRestoredInMaintenance(t *testing.T) {
	t.Parallel()
	r := newRelease(t, firstClusterFile, "c0", "c1", "c2")
	c0, c1, c2 := r.controllers[0], r.controllers[1], r.controllers[2]
	login := r.newLoginPod("login0")
	login.start()
	r.startControllers()
	r.awaitReady(login)
	clusterID := c0.awaitClusterID()
	c0.Must("cp " + c0.Layout.Root + "/var/lib/muster/recovery-key recovery-key && muster backup create lab.mbak")
	c1.Must("scontrol create PartitionName=extra Nodes=ALL")
	checkCluster := func(partitions string) {
		t.Helper()
		r.checkOneCluster(clusterID)
		c2.mustPrint(listPartitions, partitions)
		var last cluster.Outcome
		defer func() {
			if last.Code != 0 {
				t.Logf("the last squeue on the login pod: %+v", last)
			}
		}()
		r.site.Eventually("the login pod is served", func() bool {
			last = login.RunAs(hosts.OrdinaryUser, "squeue")
			return last.Code == 0
		})
	}

	t.Log("Beside `muster host run`, the status is true and the daemons cannot be changed.")
	c1.mustPrint("muster host status | grep -c 'running, pid'", "2")
	for _, verb := range []string{"stop", "start", "restart"} {
		c1.mustRefuse("muster host "+verb+" controller", "--maintenance")
		login.mustRefuse("muster host "+verb, "restart the container")
	}

	t.Log("A lost majority is recovered from a controller that is not the first.")
	c0.Wipe()
	c2.Wipe()
	c1.awaitLog("quorum lost")
	c1.mustRefuse("muster cluster recover --yes", "--maintenance")
	r.restartControllers(" --maintenance")
	c1.mustRefuse("muster host status", "controller: stopped")
	c1.Must("muster cluster recover --yes")
	r.restartControllers("")
	checkCluster("extra main old")

	t.Log("A backup is restored after all volumes are lost.")
	for _, c := range r.controllers {
		c.Wipe()
	}
	r.restartControllers(" --maintenance")
	c0.Must("muster backup restore lab.mbak --key-file - --yes < recovery-key")
	r.restartControllers("")
	checkCluster("main old")

	t.Log("Each controller finds its key again after it loses its volume.")
	for _, c := range r.controllers {
		c.Wipe()
		c.start()
		r.awaitReady(r.controllers...)
	}
	checkCluster("main old")
}

// restartControllers replaces all controller pods at once, with further flags.
func (r *release) restartControllers(flags string) {
	r.t.Helper()
	for _, c := range r.controllers {
		if _, isRunning := c.findProcess("muster"); isRunning {
			c.terminate()
		}
		c.Kill() // the test's commands run outside the pod's PID namespace, and so do the daemons that they start
	}
	for _, c := range r.controllers {
		usual := c.arguments
		c.arguments += flags
		c.start()
		c.arguments = usual
	}
	r.awaitReady(r.controllers...)
}

func (p *pod) mustRefuse(line, want string) {
	p.release.t.Helper()
	outcome := p.Run(line)
	if output := outcome.Stdout + outcome.Stderr; outcome.Code == 0 || !strings.Contains(output, want) {
		p.release.t.Fatalf("%s# %s\nexit %d: %s\nwant a failure with %q", p.Name, line, outcome.Code, output, want)
	}
}
