//go:build integration

package console

import (
	"strings"
	"testing"
)

func TestNodesAreDrainedAtAKnownCostAndTheirLossIsShownLive(t *testing.T) {
	c := startCluster(t, "--controllers", "1", "--nodes", "4", "--topology", "2x2")
	job := c.Must(c.Dir, "sbatch", "--parsable", "--nodelist=n1", "--gpus=4", "--time=10:00:00", "--wrap", "sleep 3600")
	c.WaitState(patience, job, "RUNNING")
	b := openBrowser(t)
	b.logIn(loginLink(c))

	b.open("/nodes/n1")
	b.waitText("#node-jobs", "On the node now: job "+job)
	b.click(`a[href^="/drain"]`)
	b.waitText("#drain-cost", "affects 1 running job")
	// The other 4 of the node's 8 GPUs stay idle for what remains of the 10 hours.
	b.waitFor(`/\b(40\.0|39\.\d) idle GPU-hours/.test(` + visibleText("#drain-cost") + `)`)
	const reason = "<img src=x onerror=alert(1)> fan"
	b.fill(`input[name="reason"]`, reason)
	b.screenshot("nodes-drain")
	b.click("#confirm")
	b.waitText("#node-reason", reason)
	b.waitText(".heading", "Draining")
	b.screenshot("nodes-one")
	if got := c.Must(c.Dir, "sinfo", "-h", "-n", "n1", "-o", "%T %E"); got != "draining "+reason {
		t.Errorf("sinfo says %q", got)
	}

	b.click(`a[href^="/resume"]`)
	b.click("#confirm")
	b.waitText(".heading", "Node n1")
	if got := c.Must(c.Dir, "sinfo", "-h", "-n", "n1", "-o", "%T"); strings.Contains(got, "drain") {
		t.Errorf("after resuming, sinfo says %q", got)
	}

	b.open("/nodes")
	b.waitText("#node-row-n4", "Idle")
	b.markDocument()
	c.Dev("kill", "n4")
	b.waitFor(`/n4\s+(Not responding|Down)/.test(document.querySelector("tbody tr").innerText)`)
	b.requireNoReload()
	b.screenshot("nodes-live")
}
