package readiness

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/sockets"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyChangesAreReported(t *testing.T) {
	// Each character is a probe, a second after the one before.
	for results, want := range map[string]string{
		"+++++":       "+....",
		"--------++":  ".....-..+.",
		"---+":        "...+",
		"+--+--+":     "+......",
		"+-----+---+": "+..-..+..-+",
	} {
		var v verdict
		got := []byte(results)
		for i, result := range results {
			if !v.take(result == '+', time.Duration(i)*time.Second) {
				got[i] = '.'
			}
		}
		if string(got) != want {
			t.Errorf("of %s it reports %s, want %s", results, got, want)
		}
	}
}

func replicaAt(address net.Addr, probe *apiv1.Probe) *replica {
	order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Owner: &apiv1.JobOwner{Uid: uint32(os.Getuid())}}}
	return &replica{prober: New(Config{Host: "127.0.0.1"}), order: order, port: uint32(address.(*net.TCPAddr).Port), probe: probe}
}

func TestAnHTTPProbeStaysWithItsOwnServer(t *testing.T) {
	var strays atomic.Int32
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { strays.Add(1) }))
	defer other.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("/ok", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.Handle("/moved", http.RedirectHandler(other.URL, http.StatusFound))
	server := httptest.NewServer(mux)
	defer server.Close()
	for path, want := range map[string]string{
		"/ok?deep=1": "<nil>", "/moved": "status 302", "/none": "status 404", "@" + other.Listener.Addr().String(): "status 404",
	} {
		err := replicaAt(server.Listener.Addr(), &apiv1.Probe{Kind: &apiv1.Probe_HttpPath{HttpPath: path}}).check(t.Context())
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
	if strays.Load() > 0 {
		t.Error("a probe has reached another server")
	}
}

func TestAnotherUsersListenerIsNotTheReplica(t *testing.T) {
	if _, err := sockets.Listeners(); err != nil || os.Geteuid() != 0 {
		t.Skip("it needs root, and a kernel that lists sockets")
	}
	const uid = 54321
	var listener net.Listener
	err := rights.User{UID: uid, GID: uid}.Do(func() (err error) {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	r := replicaAt(listener.Addr(), &apiv1.Probe{Kind: &apiv1.Probe_Tcp{Tcp: true}})
	for owner, want := range map[uint32]string{uid: "<nil>", uid + 1: "another user"} {
		r.order.Job.Owner.Uid = owner
		if err := r.check(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("for user %d: got %v, want %s", owner, err, want)
		}
	}
	elsewhere := map[uint64]sockets.Socket{1: {Local: netip.MustParseAddrPort("127.0.0.2:80"), UID: uid}}
	if isTakenFrom(uid+1, netip.MustParseAddrPort("127.0.0.1:80"), elsewhere) {
		t.Error("a listener on another address counts")
	}
}

func TestWhenAReplicaIsProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports atomic.Int32
		var wg sync.WaitGroup
		p := New(Config{
			Append:  func(context.Context, *logv1.TaskReport) (uint64, bool) { return uint64(reports.Add(1)), true },
			StepDir: func(*nodev1.DesiredAttempt) string { return "" }, Sync: func() {}, Spawn: wg.Go,
		})
		step := &nodev1.DesiredStep{NodeIndex: 1, Step: &apiv1.Step{Spec: &apiv1.StepSpec{Role: new(uint32(0)), Group: &apiv1.StepGroup{}}}}
		order := &nodev1.DesiredAttempt{
			Job: &apiv1.Job{Spec: &apiv1.JobSpec{Roles: []*apiv1.JobRole{{Service: true, GroupSize: 2}}}}, Steps: []*nodev1.DesiredStep{step},
		}
		at := hook.Attempt{Order: order, Running: []*nodev1.StepRecord{{Order: order, ServicePort: 1}}}
		for _, c := range []struct {
			name   string
			change func()
			want   int32
		}{
			{"on its second node", func() {}, 0},
			{"suspended", func() { step.NodeIndex, order.Suspension = 0, &apiv1.Suspension{Since: timestamppb.Now()} }, 0},
			{"resumed", func() { order.Suspension = nil }, 1},
			{"unchanged", func() {}, 0},
			{"in a new incarnation", func() { at.Incarnation++ }, 1},
			{"after lost reports", p.Retell, 1},
		} {
			c.change()
			p.tend(t.Context(), at)
			wg.Wait()
			if got := reports.Swap(0); got != c.want {
				t.Errorf("%s: %d reports, want %d", c.name, got, c.want)
			}
		}
		if p.forget(t.Context(), at); len(p.attempts) > 0 {
			t.Error("the attempt is remembered")
		}
	})
}
