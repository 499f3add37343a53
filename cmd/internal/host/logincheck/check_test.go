package logincheck

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/ops/host/nss"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// directory has alice, who has a job, bob, and carol of the group admins. The lookup of "slow" hangs until release is closed.
type directory struct{ release <-chan struct{} }

func (d directory) UserByName(name string) (nss.User, error) {
	if name == "slow" {
		<-d.release
	}
	uid, known := map[string]uint32{"toor": 0, "alice": 1, "bob": 2, "carol": 3}[name]
	if !known {
		return nss.User{}, nss.ErrNotFound
	}
	return nss.User{Name: name, UID: uid}, nil
}

func (directory) Account(uid uint32) (nss.Account, error) {
	return nss.Account{Groups: []uint32{100, uid}}, nil
}

func (directory) GroupName(gid uint32) (string, error) {
	return map[uint32]string{100: "users", 3: "admins"}[gid], nil
}

type agent struct{}

func (agent) ListUserJobs(_ context.Context, req *nodev1.ListUserJobsRequest) (*nodev1.ListUserJobsResponse, error) {
	return &nodev1.ListUserJobsResponse{Node: "n1", JobIds: map[uint32][]uint32{1: {7}}[req.Uid]}, nil
}

func agentHandler() http.Handler {
	server, mux := connect.NewServer(), http.NewServeMux()
	nodev1connect.RegisterLoginServiceHandler(server, agent{})
	connecthttp.Mount(mux, server)
	return mux
}

func newPolicy(t *testing.T, timeout time.Duration) Policy {
	dir, err := os.MkdirTemp("", "login") // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return Policy{Socket: filepath.Join(dir, "s"), AllowedGroups: []string{"admins"}, Timeout: timeout, Directory: directory{t.Context().Done()}}
}

func serve(t *testing.T, socket string, handler http.Handler) {
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

// expect checks verdicts: "" admits, anything else is part of the denial.
func expect(t *testing.T, p Policy, verdicts map[string]string) {
	t.Helper()
	for user, want := range verdicts {
		err := p.Check(t.Context(), user)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %v, want %q", user, err, want)
		}
	}
}

func TestOnlyRootAdminsAndUsersWithAJobAreAdmitted(t *testing.T) {
	p := newPolicy(t, time.Minute)
	expect(t, p, map[string]string{"root": "", "toor": "", "carol": ""})
	serve(t, p.Socket, agentHandler())
	expect(t, p, map[string]string{"alice": "", "bob": "user bob has no job on node n1", "alice\n\x1b": `"alice\n\x1b"`})
}

func TestTheCheckFailsClosed(t *testing.T) {
	p := newPolicy(t, 300*time.Millisecond)
	expect(t, p, map[string]string{"alice": "did not answer", "slow": "name service is unavailable"})
	serve(t, p.Socket, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }))
	expect(t, p, map[string]string{"alice": "did not answer"})

	old := newPolicy(t, time.Minute)
	serve(t, old.Socket, http.NotFoundHandler())
	expect(t, old, map[string]string{"alice": "too old"})
}

func TestADeniedConnectionIsReportedAsSuch(t *testing.T) {
	p := newPolicy(t, time.Minute)
	serve(t, p.Socket, agentHandler())
	if err := os.Chmod(p.Socket, 0); err != nil {
		t.Fatal(err)
	}
	if os.Geteuid() == 0 { // No mode stops root.
		if err := syscall.Seteuid(65534); err != nil {
			t.Skip("cannot give up root: ", err)
		}
		defer syscall.Seteuid(0)
	}
	expect(t, p, map[string]string{"alice": "permission denied", "carol": ""})
	if err := p.OpenSession(t.Context(), "alice"); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("the session: %v", err)
	}
}

func TestTheCheckOutlastsARestartOfTheAgent(t *testing.T) {
	p := newPolicy(t, time.Minute)
	calls := make(chan struct{}, 1)
	restarted := agentHandler()
	serve(t, p.Socket, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case calls <- struct{}{}:
			panic(http.ErrAbortHandler) // The agent dies during the first call.
		default:
			restarted.ServeHTTP(w, r)
		}
	}))
	expect(t, p, map[string]string{"alice": ""})
}

func TestASessionOpensOnlyInAJobOrForAnAdmin(t *testing.T) {
	p := newPolicy(t, time.Minute)
	var isSynced atomic.Bool
	serve(t, p.Socket, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/sessions/1":
			http.Error(w, "no job", http.StatusForbidden)
		case isSynced.Swap(true):
			w.WriteHeader(http.StatusNoContent)
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	for _, user := range []string{"root", "toor", "carol", "alice"} {
		if err := p.OpenSession(t.Context(), user); err != nil {
			t.Errorf("%s: %v", user, err)
		}
	}
	old := newPolicy(t, time.Minute)
	serve(t, old.Socket, agentHandler())
	for want, p := range map[string]Policy{"no job": p, "too old": old, "did not answer": newPolicy(t, time.Second)} {
		if err := p.OpenSession(t.Context(), "bob"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
