package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

// empty kills a controller and removes everything from its directory but tls/.
func (s *site) empty(p *process) {
	s.t.Helper()
	s.kill(p)
	entries, err := os.ReadDir(p.dir)
	for _, entry := range entries {
		if entry.Name() != "tls" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(p.dir, entry.Name())))
		}
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) configuration() string { return filepath.Join(s.dir, "configuration.json") }

// awaitOneCluster waits until every controller's marker has the same id and both peers.
func (s *site) awaitOneCluster() {
	s.t.Helper()
	waketest.Eventually(s.t, "all controllers are in one cluster", func() bool {
		ids := map[string]bool{}
		for _, p := range s.processes {
			m, _ := readMarker(p.dir)
			if ids[m.ClusterID] = true; len(m.Peers) != 2 {
				return false
			}
		}
		return len(ids) == 1
	})
	s.voters(3)
}

// inProcess is a controller that runs in the test's process, so that it need not become ready.
type inProcess struct {
	mu     sync.Mutex
	output bytes.Buffer
	done   chan struct{}
	err    error
	stop   func()
}

func (c *inProcess) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.output.Write(p)
}

func (c *inProcess) said(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Contains(c.output.String(), text)
}

func (s *site) runInProcess(p *process, args ...string) *inProcess {
	ctx, cancel := context.WithCancel(context.Background())
	c := &inProcess{done: make(chan struct{})}
	c.stop = func() { cancel(); <-c.done }
	args = append([]string{"--dir", p.dir, "--name", p.name, "--listen", p.listen, "--raft", p.raft}, args...)
	go func() {
		defer close(c.done)
		c.err = command(ctx, args, c, c)
	}()
	s.t.Cleanup(c.stop)
	return c
}

// awaitRefusal waits for a controller to end with an error that has the text.
func (s *site) awaitRefusal(c *inProcess, text string) {
	s.t.Helper()
	waketest.Eventually(s.t, "the controller ends", func() bool {
		if c.said("ready name=") {
			s.t.Fatal("a second cluster was founded")
		}
		select {
		case <-c.done:
			return true
		default:
			return false
		}
	})
	if c.err == nil || !strings.Contains(c.err.Error(), text) {
		s.t.Fatalf("it ended with %v, which should have %q", c.err, text)
	}
}

func TestAnEmptiedControllerNeverFoundsASecondCluster(t *testing.T) {
	s := newSite(t)
	s.awaitOneCluster()
	c1, others := s.processes[0], s.processes[1:]
	join := others[0].listen + "," + others[1].listen
	forgetMarker := func() {
		if err := os.Remove(markerPath(c1.dir)); err != nil {
			t.Fatal(err)
		}
	}

	t.Log("peers up, marker kept: it rejoins")
	s.empty(c1)
	s.start(c1, "--bootstrap", s.configuration())
	s.awaitOneCluster()

	t.Log("peers up, marker kept, neither --bootstrap nor --join: it rejoins")
	s.empty(c1)
	s.start(c1)
	s.awaitOneCluster()

	t.Log("peers up, certificates from a copy: it hears them call, and rejoins once it has --join")
	s.empty(c1)
	forgetMarker()
	s.awaitRefusal(s.runInProcess(c1, "--bootstrap", s.configuration()), "--join")
	s.start(c1, "--bootstrap", s.configuration(), "--join", join)
	s.awaitOneCluster()

	t.Log("peers down: it waits, with the marker or with --join")
	s.empty(c1)
	for _, p := range others {
		s.kill(p)
	}
	waiting := s.runInProcess(c1, "--bootstrap", s.configuration())
	waketest.Eventually(s.t, "it waits for its cluster", func() bool { return waiting.said("has lost its state") })
	waiting.stop()
	forgetMarker()
	waiting = s.runInProcess(c1, "--bootstrap", s.configuration(), "--join", join)
	waketest.Eventually(s.t, "it waits for answers", func() bool { return waiting.said("does not answer") })
	for _, p := range others {
		s.start(p)
	}
	s.awaitOneCluster()
}

// newEmptySite has certificates for controllers, none of which runs.
func newEmptySite(t *testing.T, controllers int) *site {
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, dir: t.TempDir(), ca: ca}
	err = os.WriteFile(s.configuration(), []byte(`{"clusterName":"test","partitions":[{"name":"gpu","nodes":"ALL","isDefault":true}]}`), 0o644)
	for i := 1; i <= controllers && err == nil; i++ {
		name := fmt.Sprint("c", i)
		p := &process{name: name, dir: filepath.Join(s.dir, name), listen: subprocess.MustFreeAddress(t).String(), raft: subprocess.MustFreeAddress(t).String()}
		s.processes = append(s.processes, p)
		var identity *pki.Identity
		if identity, err = ca.Issue(name, rpc.RoleController, "127.0.0.1"); err == nil {
			err = identity.Save(filepath.Join(p.dir, "tls"))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestControllersWithTheSameCommandLineFoundOneCluster(t *testing.T) {
	s := newEmptySite(t, 3)
	all := s.processes[0].listen + "," + s.processes[1].listen + "," + s.processes[2].listen
	for _, p := range s.processes {
		s.runInProcess(p, "--bootstrap", s.configuration(), "--join", all)
	}
	s.awaitOneCluster()
}

func TestAnEmptiedSoleControllerFoundsAgainOnlyWhenTheMarkerIsRemoved(t *testing.T) {
	s := newEmptySite(t, 1)
	c1 := s.processes[0]
	s.start(c1, "--bootstrap", s.configuration())
	s.empty(c1)
	s.awaitRefusal(s.runInProcess(c1, "--bootstrap", s.configuration()), markerPath(c1.dir))
	if err := os.Remove(markerPath(c1.dir)); err != nil {
		t.Fatal(err)
	}
	s.start(c1, "--bootstrap", s.configuration())
}
