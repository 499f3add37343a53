package cluster

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// insideVariable says that the test runs in a network of its own.
const insideVariable = "MUSTER_TEST_INSIDE"

// OwnNetwork runs the test once more in a network of its own, which has nothing but a loopback, and returns true in there. It needs root.
func OwnNetwork(t *testing.T) bool {
	t.Helper()
	if os.Getenv(insideVariable) != "" {
		return true
	}
	if os.Getuid() != 0 {
		t.Skip("needs root to make networks")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("needs the program ip (package iproute2) to make networks")
	}
	if out, err := exec.Command("unshare", "--net", "--mount", "true").CombinedOutput(); err != nil {
		t.Skipf("this machine lets nobody make networks: %s", out)
	}
	timeout := 10 * time.Minute
	if Campaign() {
		timeout = 30 * time.Minute
	}
	cmd := exec.Command("unshare", "--net", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout="+timeout.String())
	cmd.Env = append(os.Environ(), insideVariable+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("in a network of its own: %v", err)
	}
	t.Logf("in a network of its own:\n%s", out)
	return false
}

// IP runs ip with the words of a line.
func IP(t testing.TB, line string) {
	t.Helper()
	if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", line, err, out)
	}
}

// Networks are those of a cluster whose nodes have a machine's networks each: management, on which the controllers are, and training.
type Networks struct {
	t testing.TB
}

// The last byte of a node's addresses is its number; the controllers are where only the management network leads.
const (
	managementNet = "10.77.1."
	trainingNet   = "10.77.2."
)

// UpInNetworks is Up with networks that can be cut. Call it where OwnNetwork returns true.
func UpInNetworks(t testing.TB, nodes int, flags ...string) (*Cluster, *Networks) {
	t.Helper()
	IP(t, "link set lo up")
	// Controllers listen at 127.0.0.1, which nodes reach through the bridge.
	localnet := "echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet"
	if out, err := exec.Command("sh", "-c", localnet).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", localnet, err, out)
	}
	for i, bridge := range []string{"management", "training"} {
		// A bridge without an address of its own takes a port's, and moving that port would cut off every node.
		IP(t, fmt.Sprintf("link add %s address 02:77:00:00:00:%02x type bridge", bridge, i+1))
		IP(t, "link set "+bridge+" up")
	}
	IP(t, "address add "+managementNet+"254/24 dev management")
	for n := 1; n <= nodes; n++ {
		space := fmt.Sprintf("muster-%d-n%d", os.Getpid(), n)
		IP(t, "netns add "+space)
		t.Cleanup(func() { IP(t, "netns delete "+space) })
		IP(t, "-n "+space+" link set lo up")
		IP(t, "-n "+space+" address delete 127.0.0.1/8 dev lo")
		for bridge, network := range map[string]string{"management": managementNet, "training": trainingNet} {
			IP(t, fmt.Sprintf("link add %.5s-n%d type veth peer name %.5s netns %s", bridge, n, bridge, space))
			IP(t, fmt.Sprintf("link set %.5s-n%d master %s up", bridge, n, bridge))
			IP(t, fmt.Sprintf("-n %s address add %s%d/24 dev %.5s", space, network, n, bridge))
			IP(t, fmt.Sprintf("-n %s link set %.5s up", space, bridge))
		}
		if out, err := exec.Command("ip", "netns", "exec", space, "sh", "-c", localnet).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", localnet, err, out)
		}
		IP(t, fmt.Sprintf("-n %s route add 127.0.0.1/32 via %s254 src %s%d", space, managementNet, managementNet, n))
	}
	return Up(t, append([]string{"--bin", inNetworks(t), "--nodes", fmt.Sprint(nodes)}, flags...)...), &Networks{t}
}

// inNetworks returns a folder of programs in which agents begin in the networks of their nodes. $MUSTER_TEST_AGENT_OPTION takes the place of
// their --task-address.
func inNetworks(t testing.TB) string {
	t.Helper()
	real, dir := Bin(t), t.TempDir()
	for _, name := range []string{"muster", "muster-controller", "muster-supervisor", "slurm"} {
		fatal.On(t, os.Symlink(filepath.Join(real, name), filepath.Join(dir, name)))
	}
	script := fmt.Sprintf(`#!/bin/sh
previous=
for word; do
	case $previous in
	--name) name=$word ;;
	--listen) port=${word##*:} ;;
	esac
	previous=$word
done
number=${name#n}
exec nsenter --net=/run/netns/muster-%d-$name %s/muster-agent "$@" \
	--listen 0.0.0.0:$port --advertise %s$number:$port %s
`, os.Getpid(), real, managementNet, cmp.Or(os.Getenv("MUSTER_TEST_AGENT_OPTION"), "--task-address="+trainingNet+"$number"))
	fatal.On(t, os.WriteFile(filepath.Join(dir, "muster-agent"), []byte(script), 0o755))
	return dir
}

// Limit lets a network carry so many megabytes a second to and from a node. Its switch port queues for half a second, as a congested one does.
func (n *Networks) Limit(node, network string, megabytes int) {
	n.t.Helper()
	shape := fmt.Sprintf("root tbf rate %dmbit burst 1mb latency 500ms", 8*megabytes)
	for _, line := range []string{
		fmt.Sprintf("qdisc add dev %.5s-%s %s", network, node, shape),
		fmt.Sprintf("-n muster-%d-%s qdisc add dev %.5s %s", os.Getpid(), node, network, shape),
	} {
		if out, err := exec.Command("tc", strings.Fields(line)...).CombinedOutput(); err != nil {
			n.t.Skipf("this kernel cannot limit a link: tc %s: %v: %s", line, err, out)
		}
	}
}

// Cut takes a node off networks ("management", "training") without a word to anybody.
func (n *Networks) Cut(node string, networks ...string) { n.set(node, "down", networks) }

// Mend gives them back.
func (n *Networks) Mend(node string, networks ...string) { n.set(node, "up", networks) }

func (n *Networks) set(node, state string, networks []string) {
	n.t.Helper()
	for _, network := range networks {
		IP(n.t, fmt.Sprintf("link set %.5s-%s %s", network, node, state))
	}
}

// Part connects nodes with each other and with nobody else, on every network: a rack whose switches have lost the way out.
func (n *Networks) Part(nodes ...string) {
	n.t.Helper()
	for _, network := range []string{"management", "training"} {
		rack := fmt.Sprintf("%.5s-rack", network)
		IP(n.t, "link add "+rack+" type bridge")
		IP(n.t, "link set "+rack+" up")
		for _, node := range nodes {
			IP(n.t, fmt.Sprintf("link set %.5s-%s master %s", network, node, rack))
		}
	}
}

// Join ends Part.
func (n *Networks) Join(nodes ...string) {
	n.t.Helper()
	for _, network := range []string{"management", "training"} {
		for _, node := range nodes {
			IP(n.t, fmt.Sprintf("link set %.5s-%s master %s", network, node, network))
		}
		IP(n.t, fmt.Sprintf("link delete %.5s-rack", network))
	}
}
