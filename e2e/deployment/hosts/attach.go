package hosts

import (
	"net"
	"os"
	"strconv"
)

// attachedAddress is the address of a test that has called AttachTest.
const attachedAddress = namespaceSubnet + "253"

// AttachTest connects the test's own process to the bridge of a site in namespaces, so that it can call the hosts.
// It refuses unless the process has a network namespace without any address, which the machine's own never is.
func (s *Site) AttachTest() {
	s.t.Helper()
	addresses, err := net.InterfaceAddrs()
	must(s.t, err)
	if len(addresses) > 0 {
		s.t.Fatalf("the test must run in a network namespace of its own, but this one has the addresses %v", addresses)
	}
	s.network.bridge.configure(s.t, "link add test type veth peer name eth0 netns "+strconv.Itoa(os.Getpid()), "link set test master switch up")
	runOrFail(s.t, "ip", "address", "add", attachedAddress+"/24", "dev", "eth0")
	runOrFail(s.t, "ip", "link", "set", "eth0", "up")
}

// InitPID returns the first process of a running host in namespaces. /proc/PID/root shows the host's mounts.
func (h *Host) InitPID() int { return h.machine.process.Process.Pid }
