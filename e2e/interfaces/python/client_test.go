package python

import (
	"encoding/json"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// credentials is the output of `muster token create --json`.
type credentials struct {
	Token       string   `json:"token"`
	CAPEM       string   `json:"caPem"`
	Controllers []string `json:"controllers"`
}

// startCluster writes credentials that name the leader first, and returns the environment of a client that has no agent to ask.
func startCluster(t *testing.T) (c *cluster.Cluster, leader string, environment []string) {
	c = cluster.Up(t, "--nodes", "1")
	me, err := user.Current()
	fatal.On(t, err)
	var token credentials
	fatal.On(t, json.Unmarshal([]byte(c.Must(c.Dir, "muster", "token", "create", "pipeline", "--user", me.Username, "--json")), &token))
	first := c.Process(c.Leader())
	others := slices.DeleteFunc(token.Controllers, func(address string) bool { return address == first.Address })
	token.Controllers = append([]string{first.Address}, others...)
	encoded, err := json.Marshal(token)
	fatal.On(t, err)
	c.Script("credentials.json", string(encoded))
	cluster.Files(t, "../../../rpc/python/*/*.py")
	bin := cluster.Bin(t)
	return c, first.Name, []string{
		"HOME=" + t.TempDir(), "PATH=" + bin + ":" + bin + "/slurm:" + os.Getenv("PATH"), "PYTHONDONTWRITEBYTECODE=1", "TEST_DIRECTORY=" + c.Dir,
	}
}

func run(t *testing.T, environment []string, name string, args ...string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), name, args...)
	command.Env = environment
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, output)
	}
}

func TestThePythonClient(t *testing.T) {
	python := cluster.Python(t, "clients", true)
	_, leader, environment := startCluster(t)
	source := cluster.Files(t, "../../../rpc/python")[0]
	run(t, append(environment, "PYTHONPATH="+source, "TEST_FIRST_CONTROLLER="+leader), python, "-m", "unittest", "discover", "-s", source+"/tests")
}
