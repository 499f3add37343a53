//go:build integration

package scripts

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds a run. The longest have a long wait, and restarts with pauses.
var patience = cluster.Slack(3 * time.Minute)

// configuration shortens the pauses between restarts, and the time until a job that keeps failing is held.
// Jobs that meet a drain have the nodes of "solo" to themselves.
const configuration = `
partitions:
  - {name: main, nodes: "n[1-8]", default: true}
  - {name: solo, nodes: "n[9-12]"}
settings:
  hang_still_s: %d
  progress_after_s: 60
  outage_retry_s: 20
`

// site is a cluster on which many scripts run side by side.
type site struct {
	*cluster.Cluster
	api *client.Client
}

func startSite(t *testing.T) site {
	// Small nodes spread the jobs over the agents. No node dies here, and a long lease keeps a busy machine from
	// suggesting otherwise.
	c := cluster.Up(t, "--controllers", "1", "--nodes", "12", "--cpus", "16", "--gpus", "0", "--lease", "50s")
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", fmt.Sprintf(configuration, standstillS)))
	programs := t.TempDir()
	if output, err := exec.Command("go", "build", "-o", programs, "./internal/train").CombinedOutput(); err != nil {
		t.Fatalf("cannot build the training program: %v\n%s", err, output)
	}
	for i, variable := range c.Env {
		if strings.HasPrefix(variable, "PATH=") {
			c.Env[i] += ":" + programs
		}
	}
	c.Env = append(c.Env, "GOMAXPROCS=1") // Hundreds of short processes would spend much of their time on idle threads.
	return site{c, c.Client()}
}
