package examples

import (
	"encoding/json"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// credentials is the output of `muster token create --json`.
type credentials struct {
	Token       string   `json:"token"`
	CAPEM       string   `json:"caPem"`
	Controllers []string `json:"controllers"`
}

// createToken returns a service token of the user who runs the test.
func createToken(t *testing.T, c *cluster.Cluster) (created credentials) {
	t.Helper()
	me, err := user.Current()
	must(t, err)
	must(t, json.Unmarshal([]byte(c.Must(c.Dir, "muster", "token", "create", "example", "--user", me.Username, "--json")), &created))
	return created
}

// outsideEnvironment is that of a program which has no agent to ask.
func outsideEnvironment(t *testing.T, more ...string) []string {
	home := t.TempDir()
	base := []string{"HOME=" + home, "PATH=" + cluster.Bin(t) + ":" + os.Getenv("PATH"), "MUSTER_AGENT_SOCKET=" + filepath.Join(home, "none")}
	return slices.Concat(base, more)
}

// repositoryFiles returns the absolute paths that match a pattern.
func repositoryFiles(t *testing.T, pattern string) []string {
	t.Helper()
	return cluster.Files(t, filepath.Join("../../..", pattern))
}

func mustRun(t *testing.T, name string, args ...string) {
	t.Helper()
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, output)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
