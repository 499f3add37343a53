package main

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc/client"
)

// agentVariable makes the test program an agent; its value is the path of the supervisor.
const agentVariable = "MUSTER_TEST_AGENT"

// TestANodeWithoutAManagementNetworkKeepsItsLeaseThroughItsPeers: n2 reaches the controller by the management network and n1 also by the
// training network. The first is cut without a word.
func TestANodeWithoutAManagementNetworkKeepsItsLeaseThroughItsPeers(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	name := fmt.Sprint("muster-test-", os.Getpid())
	ip := func(line string) { cluster.IP(t, strings.ReplaceAll(line, "%s", name)) } // %s is the other node's network
	ip("link set lo up")
	ip("address add 10.77.0.1/32 dev lo") // the controller's
	ip("netns add %s")
	t.Cleanup(func() { ip("netns delete %s") })
	for i, kind := range []string{"management", "training"} {
		ip(fmt.Sprintf("link add %.8s type veth peer name %.8s netns %%s", kind, kind))
		ip(fmt.Sprintf("address add 10.77.%d.1/24 dev %.8s", i+1, kind))
		ip(fmt.Sprintf("link set %.8s up", kind))
		ip(fmt.Sprintf("-n %%s address add 10.77.%d.2/24 dev %.8s", i+1, kind))
		ip(fmt.Sprintf("-n %%s link set %.8s up", kind))
	}
	ip("-n %s link set lo up")
	ip("-n %s route add 10.77.0.1/32 via 10.77.1.1")

	s := newSiteAt(t, "10.77.0.1:0")
	s.leaseMS = 9000
	s.book = &nodev1.PeerBook{Version: 1, Nodes: 2, Limit: 1, Peers: []*nodev1.Peer{
		{Name: "n1", Addresses: []string{"10.77.1.1:7001", "10.77.2.1:7001"}}, {Name: "n2", Addresses: []string{"10.77.1.2:7002", "10.77.2.2:7002"}},
	}}
	peer := s.node("n1")
	peer.Listen = "0.0.0.0:7001"
	a := start(t, append(args(peer), "--advertise", "10.77.1.1:7001")...)
	<-a.ready
	cut := s.node("n2")
	cut.Listen = "0.0.0.0:7002"
	command := append([]string{"netns", "exec", name, os.Args[0]}, args(cut)...)
	process := exec.Command("ip", append(command, "--advertise", "10.77.1.2:7002", "--task-address", "10.77.2.2")...)
	process.Env, process.Stderr = append(os.Environ(), agentVariable+"="+supervisor), os.Stderr
	stdout, err := process.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = process.Process.Kill(), process.Wait() })
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil || !strings.HasPrefix(line, "ready n2") {
		t.Fatalf("the node said %q, %v", line, err)
	}
	identity, err := pki.Load(peer.Dir + "/tls")
	if err != nil {
		t.Fatal(err)
	}
	peers := client.OpenPeers(identity.ClientTLS(rpc.RoleNode, "n2"))
	defer peers.Close()
	left := func() uint64 {
		res, err := peers.Lease(t.Context(), "10.77.2.2:7002")
		if err != nil {
			t.Errorf("the node does not answer on the training network: %v", err)
		}
		return res.GetLeftMs()
	}
	from := func() string {
		s.mu.Lock()
		defer s.mu.Unlock()
		host, _, _ := net.SplitHostPort(s.from["n2"])
		return host
	}
	until := func(what string, holds func() bool) {
		t.Helper()
		for end := time.Now().Add(60 * time.Second); !holds(); time.Sleep(20 * time.Millisecond) {
			if left() == 0 {
				waketest.MissedBound(t, "before %s, the node did not renew its lease in time", what)
			}
			if time.Now().After(end) {
				t.Fatalf("it never came to %s; the node's calls come from %s", what, from())
			}
		}
	}
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(20 * time.Millisecond) { // it says nothing of its lease before the first one
		if _, err := peers.Lease(t.Context(), "10.77.2.2:7002"); err == nil {
			break
		} else if time.Now().After(end) {
			t.Fatalf("the node got no lease: %v", err)
		}
	}
	until("a direct call", func() bool { return from() == "10.77.1.2" && left() > 0 })
	ip("link set manageme down")
	begun := time.Now()
	until("a call through n1", func() bool { return from() == "10.77.0.1" })
	t.Logf("the way through the other node was found after %v", time.Since(begun))
	begun = time.Now()
	until("an end of two leases", func() bool { return time.Since(begun) > 18*time.Second })
	ip("link set manageme up")
	begun = time.Now()
	until("a direct call again", func() bool { return from() == "10.77.1.2" })
	t.Logf("the direct way was taken again after %v", time.Since(begun))
}
