//go:build integration

package scripts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds a run. The longest have a long wait, and restarts with pauses.
var patience = cluster.Slack(3 * time.Minute)

// configuration shortens the pauses between restarts, and the time until a job that keeps failing is held.
// Jobs that meet a drain have the nodes of "solo" to themselves.
const configuration = `
partitions:
  - {name: main, nodes: "n[1-%d]", default: true}
  - {name: solo, nodes: "n[%d-%d]"}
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

// buildPrograms returns a directory with the commands that scripts call.
func buildPrograms(t *testing.T) string {
	programs := t.TempDir()
	if output, err := exec.Command("go", "build", "-o", programs, "./internal/train").CombinedOutput(); err != nil {
		t.Fatalf("cannot build the training program: %v\n%s", err, output)
	}
	// The python3 in $PATH may be a version manager's script, which costs more than a whole training.
	interpreter, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		t.Skipf("the drivers of reworded scripts need python3: %v", err)
	}
	fatal.On(t, os.Symlink(string(interpreter), filepath.Join(programs, "python3")))
	return programs
}

// startSite gives a third of the nodes to "solo".
func startSite(t *testing.T, programs string, nodes int) site {
	// No node dies here, and a long lease keeps a busy machine from suggesting otherwise.
	c := cluster.Up(t, "--controllers", "1", "--nodes", fmt.Sprint(nodes), "--cpus", "10", "--gpus", "0", "--lease", "50s")
	shared := nodes * 2 / 3
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", fmt.Sprintf(configuration, shared, shared+1, nodes, standstillS)))
	for i, variable := range c.Env {
		if path, isPath := strings.CutPrefix(variable, "PATH="); isPath {
			c.Env[i] = "PATH=" + programs + ":" + path
		}
	}
	c.Env = append(c.Env, "GOMAXPROCS=1") // Hundreds of short processes would spend much of their time on idle threads.
	return site{c, c.Client()}
}

const exitSourceVariable = "MUSTER_EXIT_SOURCE"

// startSiteThatHidesExits starts agents that see no exit status except those of tasks. Every later site would inherit that.
func startSiteThatHidesExits(t *testing.T, programs string) site {
	t.Setenv(exitSourceVariable, "none")
	s := startSite(t, programs, 6)
	// Scripts are excused on this site, so it must be what it claims to be.
	for _, process := range s.Status().Processes {
		environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", process.Pid))
		fatal.On(t, err)
		if !strings.Contains(string(environment), exitSourceVariable+"=none") {
			t.Errorf("muster dev up has not passed %s on to %s", exitSourceVariable, process.Name)
			break
		}
	}
	return s
}
