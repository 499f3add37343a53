package hosts

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/poll"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// Site is a set of hosts that reach each other. Its methods are safe for concurrent use.
type Site struct {
	// Dir holds all files of the site.
	Dir string
	// Shared is the working directory of every command, like a file system that all hosts mount.
	Shared string
	// Bin has the programs of hosts that are added from now on.
	Bin string
	// Env has further variables for the commands of all hosts.
	Env []string

	t testing.TB
	// subnet is the hosts' addresses without the last byte.
	subnet string
	// network is nil on loopback.
	network *network

	mu    sync.Mutex
	hosts []*Host
	// tokens has the last join token of each role that a command printed.
	tokens map[string]string
}

// OnLoopback returns a site whose hosts share this machine's network.
func OnLoopback(t testing.TB) *Site {
	t.Helper()
	return newSite(t, fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250)))
}

func newSite(t testing.TB, subnet string) *Site {
	t.Helper()
	bin := cluster.Bin(t)
	dir, err := os.MkdirTemp("", "muster-hosts-") // t.TempDir is too long for sockets, and closed to other users
	must(t, err)
	s := &Site{Dir: dir, Shared: filepath.Join(dir, "shared"), Bin: bin, t: t, subnet: subnet, tokens: map[string]string{}}
	t.Cleanup(s.close)
	must(t, os.Chmod(dir, 0o755))
	makeDir(t, s.Shared, 0o777)
	return s
}

func (s *Site) close() {
	for _, h := range s.hosts {
		h.Kill()
	}
	if s.network != nil {
		s.network.bridge.kill()
	}
	if s.t.Failed() {
		s.t.Logf("the hosts' files and logs are kept in %s", s.Dir)
		return
	}
	must(s.t, os.RemoveAll(s.Dir))
}

// Host returns the host with a name. The first call adds it, as a bare machine with the programs installed.
func (s *Site) Host(name string) *Host {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.hosts {
		if h.Name == name {
			return h
		}
	}
	number := len(s.hosts) + 1
	h := &Host{
		Name:    name,
		Address: fmt.Sprint(s.subnet, number),
		Layout:  hostlayout.Layout{Root: filepath.Join(s.Dir, name)},
		Bin:     s.Bin,
		site:    s,
	}
	s.hosts = append(s.hosts, h)
	makeDir(s.t, h.Layout.Root, 0o755)
	makeDir(s.t, h.scratchDir(), 0o777)
	h.Boot()
	return h
}

// Founded is what `muster init --json` prints.
type Founded struct {
	RecoveryKey string
	Tokens      struct{ Node, Login, Controller string }
}

// Init runs `muster init` with further flags on the host.
func (h *Host) Init(flags string) Founded {
	h.site.t.Helper()
	var founded Founded
	must(h.site.t, json.Unmarshal([]byte(h.Must("muster init --json "+flags)), &founded))
	return founded
}

// Eventually waits until a condition holds, and fails the test if that takes two minutes.
func (s *Site) Eventually(what string, holds func() bool) {
	s.t.Helper()
	if !poll.Until(s.t, cluster.Slack(time.Minute), what, holds) {
		s.t.Fatalf("timed out waiting until %s", what)
	}
}

func makeDir(t testing.TB, path string, mode os.FileMode) {
	t.Helper()
	must(t, os.MkdirAll(path, mode))
	must(t, os.Chmod(path, mode))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
