//go:build integration

package programs

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// isolatedVariable is set once the tests run in a network namespace of their own.
const isolatedVariable = "MUSTER_TEST_INSIDE"

// TestMain moves into a network namespace, because the frameworks listen on every address. cluster.OwnNetwork would start a
// process for each test, and those could not share the undisturbed runs.
func TestMain(m *testing.M) {
	unshare := exec.Command("unshare", "--net", "ip", "link", "set", "lo", "up")
	if os.Getenv(isolatedVariable) == "" && unshare.Run() == nil {
		args := append([]string{"unshare", "--net"}, os.Args...)
		log.Fatal(syscall.Exec(unshare.Path, args, append(os.Environ(), isolatedVariable+"=1")))
	}
	os.Unsetenv("PYTHONUNBUFFERED") // Few users set it, but many container images do.
	m.Run()
}

// configuration allows preemption. Lightning's signal is due 5 s after a notice instead of 30 s; all other times are the defaults.
const configuration = `
partitions:
  - {name: main, nodes: "n[2-%d]", default: true}
  - {name: urgent, nodes: ALL, priority_tier: 9}
settings:
  preempt_mode: requeue
  preempt_grace_s: 95
`

// startCluster returns a cluster with the program's nodes, a replacement, and n1, whose agent serves the test's commands.
func startCluster(t *testing.T, p *program) *cluster.Cluster {
	skipOtherShares(t)
	p.findPython(t) // Skip before a cluster is started.
	return startNodes(t, p.nodes+2)
}

// skipOtherShares divides the cells of the tables among the shares of .ci/share, which cannot list subtests.
func skipOtherShares(t *testing.T) {
	var share, shares uint32
	if _, err := fmt.Sscanf(os.Getenv("MUSTER_TEST_CELLS"), "%d/%d", &share, &shares); err != nil {
		return
	}
	hash := sha256.Sum256([]byte(t.Name()))
	if own := binary.BigEndian.Uint32(hash[:]) % shares; own != share {
		t.Skipf("belongs to share %d", own)
	}
}

func startNodes(t *testing.T, nodes int) *cluster.Cluster {
	if os.Getenv(isolatedVariable) == "" {
		t.Skip("needs root, unshare and ip (package iproute2) to make a network namespace")
	}
	cluster.IP(t, "link set lo up")
	c := cluster.Up(t, "--controllers", "1", "--nodes", strconv.Itoa(nodes))
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("site.yaml", fmt.Sprintf(configuration, nodes)))
	return c
}
