package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/run"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// The program that supervisors run finds all that it needs in the agent's directory. The others are real agents: one has a lease first.
func TestTheWitnessAsksAroundInThePlaceOfItsAgent(t *testing.T) {
	s := newSite(t)
	d := s.node("n1")
	other := start(t, args(s.node("n2"))...)
	address := strings.Fields(<-other.ready)[2]
	witness := func(more ...string) (code int, stdout, stderr string) {
		var out, err strings.Builder
		code = runAgents(t.Context(), append([]string{"witness", "--dir", d.Dir}, more...), &out, &err)
		return code, out.String(), err.String()
	}
	if code, out, text := witness(); code != 1 || out != "" || !strings.Contains(text, "addresses of other nodes are not known yet") {
		t.Errorf("without a peer book: %d, %q, %q", code, out, text)
	}
	record, err := proto.Marshal(&nodev1.WitnessRecord{LeaseMs: 3000, FenceWindowMs: 1000, Book: &nodev1.PeerBook{Version: 1, Nodes: 2, Limit: 1,
		Peers: []*nodev1.Peer{{Name: "n2", Addresses: []string{"127.0.0.1:1", address}}}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(d.Dir, peers.File), record, 0o600); err != nil {
		t.Fatal(err)
	}
	if code, out, text := witness("--for", "500ms"); code != 1 || out != "" || !strings.Contains(text, "this node may be replaced") {
		t.Errorf("while the other has a lease: %d, %q, %q", code, out, text)
	}
	s.mu.Lock()
	s.leaseMS = 0 // what is granted from now on ends at once
	s.mu.Unlock()
	before := run.BootNow()
	code, out, text := witness("--for", "20s")
	deadline, err := strconv.ParseInt(strings.TrimSuffix(out, "\n"), 10, 64)
	if code != 0 || err != nil || text != "" || deadline < before+int64(time.Second) || deadline > run.BootNow()+int64(time.Second) {
		t.Errorf("when the other has none: %d, %q, %q; it is %d now", code, out, text, run.BootNow())
	}
	if code, _, text := witness("more"); code != 2 || !strings.Contains(text, "--dir is required") {
		t.Errorf("a mistake in the command line: %d, %q", code, text)
	}
}
