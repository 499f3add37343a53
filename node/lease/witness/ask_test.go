package witness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// town is peers whose leases end at times of the test, by address. Who is not in it is silent.
type town struct {
	mu    sync.Mutex
	ends  map[string]time.Time
	names map[string]string
	asked int
}

func (n *town) Lease(ctx context.Context, address string) (*nodev1.LeaseResponse, error) {
	n.mu.Lock()
	end, ok := n.ends[address]
	name := n.names[address]
	n.asked++
	n.mu.Unlock()
	if !ok {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if name == "" {
		name, _, _ = strings.Cut(address, ":")
	}
	return &nodev1.LeaseResponse{Node: name, LeftMs: uint64(max(0, time.Until(end)) / time.Millisecond)}, nil
}

func (n *town) Greet(ctx context.Context, address string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.asked++
	if _, ok := n.ends[address]; !ok {
		return errors.New("no route to host")
	}
	return nil
}

func clockOf(t0 time.Time) func() time.Duration {
	return func() time.Duration { return time.Since(t0) }
}

func TestANodeGoesOnAsSoonAsTheLeasesOfOthersAreOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t0 := time.Now()
		n := &town{ends: map[string]time.Time{"p0:1": t0, "p1:1": t0.Add(1500 * time.Millisecond), "p2:1": t0.Add(4 * time.Second)}}
		deadline, ok := GoOn(t.Context(), n, bookOf(10, 9, 20), 5*time.Second, clockOf(t0))
		took := time.Since(t0)
		if !ok || took < 1500*time.Millisecond || took > 1600*time.Millisecond || deadline > took+5*time.Second || deadline < 6500*time.Millisecond {
			t.Errorf("after %v: deadline %v, %v", took, deadline, ok)
		}
	})
}

func TestSilentPeersNeitherHelpNorHoldUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t0 := time.Now()
		book := bookOf(10, 9, 20)
		for _, p := range book.Peers { // a second network, on which nobody answers
			p.Addresses = append([]string{"dark-" + p.Addresses[0]}, p.Addresses...)
		}
		n := &town{ends: map[string]time.Time{"p3:1": t0, "p7:1": t0}}
		if deadline, ok := GoOn(t.Context(), n, book, 5*time.Second, clockOf(t0)); !ok || time.Since(t0) != 0 || deadline != 5*time.Second {
			t.Errorf("two without a lease were found after %v, deadline %v", time.Since(t0), deadline)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		delete(n.ends, "p7:1")
		if _, ok := GoOn(ctx, n, book, 5*time.Second, clockOf(t0)); ok {
			t.Error("silence counted as having no lease")
		}
	})
}

func TestAnotherNodeAtTheAddressIsNoWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t0 := time.Now()
		n := &town{ends: map[string]time.Time{"p0:1": t0}, names: map[string]string{"p0:1": "somebody"}}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, ok := GoOn(ctx, n, bookOf(2, 1, 20), time.Second, clockOf(t0)); ok {
			t.Error("the word of another node counted")
		}
	})
}

// supervisorOf answers every connection with a line.
func supervisorOf(t *testing.T, line string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if line != "" {
				fmt.Fprint(conn, line)
				_ = conn.Close()
			}
		}
	}()
	return l.Addr().String()
}

func TestANodeIsThereIfAnybodyAnswers(t *testing.T) {
	refuses := subprocess.MustFreeAddress(t).String()
	alive, stopped := supervisorOf(t, "alive 7.2.0\n"), supervisorOf(t, "")
	for _, c := range []struct {
		what                string
		agents, supervisors []string
		want                bool
		asked               int
	}{
		{"the agent", []string{"gone:1", "here:1"}, []string{refuses}, true, 0},
		{"a supervisor whose agent is gone", []string{"gone:1"}, []string{refuses, alive}, true, 0},
		{"nobody: the agent is tried twice on each address", []string{"gone:1", "gone:2"}, []string{refuses}, false, 4},
		{"a supervisor that was stopped accepts and says nothing", nil, []string{stopped}, false, 0},
		{"somebody else has the port", nil, []string{supervisorOf(t, "SSH-2.0\n"), supervisorOf(t, "alive 7.1.0\n")}, false, 0},
	} {
		n := &town{ends: map[string]time.Time{"here:1": {}}}
		q := &nodev1.PeerQuestion{Node: 3, JobId: 7, Fence: fence(2), Agents: c.agents, Supervisors: c.supervisors}
		begun := time.Now()
		if got := Reach(t.Context(), n, q); got != c.want || c.asked > 0 && n.asked != c.asked {
			t.Errorf("%s: %v after %v, %d questions", c.what, got, time.Since(begun), n.asked)
		}
	}
}

func fence(attempt uint32) *apiv1.Fence {
	return &apiv1.Fence{Incarnation: 1, Attempt: attempt, Placement: 1}
}
