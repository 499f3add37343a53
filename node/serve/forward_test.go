package serve

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const submitProcedure = apiv1connect.JobServiceSubmitJobsProcedure

// forwardingHost is an agent's forwarder with controllers that record what reaches them.
type forwardingHost struct {
	t           *testing.T
	ca          *pki.CA
	identity    *pki.Identity
	controllers []string
	handler     http.Handler
	arrived     chan *http.Request
}

func newForwardingHost(t *testing.T) *forwardingHost {
	t.Helper()
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	h := &forwardingHost{t: t, ca: ca, arrived: make(chan *http.Request, 2*maxForwards)}
	h.identity = h.issue("n1", rpc.RoleNode)
	forwarder := NewForwarder(h, "n1", h.signer, func() *x509.CertPool { return h.identity.Roots }, slog.New(slog.DiscardHandler))
	t.Cleanup(forwarder.Close)
	h.handler = forwarder.Wrap(http.NotFoundHandler())
	return h
}

func (h *forwardingHost) Cluster() (string, []string) { return "test", h.controllers }
func (h *forwardingHost) RestoredIncarnation() uint64 { return 3 }
func (h *forwardingHost) signer() (tls.Certificate, []byte) {
	return h.identity.Certificate, h.identity.CAPEM
}

func (h *forwardingHost) issue(name string, role rpc.Role) *pki.Identity {
	identity, err := h.ca.Issue(name, role)
	if err != nil {
		h.t.Fatal(err)
	}
	return identity
}

func (h *forwardingHost) addController(role rpc.Role, answer http.HandlerFunc) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.arrived <- r
		answer(w, r)
	}))
	server.TLS = h.issue("c", role).ServerTLS()
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	server.StartTLS()
	h.t.Cleanup(server.Close)
	h.controllers = append(h.controllers, server.Listener.Addr().String())
	return server
}

// listen serves a socket. With a uid, every connection counts as that user's.
func (h *forwardingHost) listen(server *http.Server, uid *uint32) *agentsocket.Client {
	client := &agentsocket.Client{Path: filepath.Join(h.t.TempDir(), "s")}
	listener, err := ListenLocal(client.Path)
	if err != nil {
		h.t.Fatal(err)
	}
	if uid != nil {
		server.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
			return context.WithValue(ctx, credentialsKey{}, &unix.Ucred{Uid: *uid})
		}
	}
	go server.Serve(listener)
	h.t.Cleanup(func() { server.Close() })
	return client
}

func (h *forwardingHost) socket() *agentsocket.Client {
	return h.listen(NewLocalServer(h.handler), nil)
}

func echo(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Write(body)
}

func sendRaw(t *testing.T, path, request string) *http.Response {
	t.Helper()
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	fmt.Fprint(conn, request)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

func TestAForwardedCallHasItsUsersIdentityAndNoOther(t *testing.T) {
	h := newForwardingHost(t)
	h.addController(rpc.RoleController, echo)
	response := sendRaw(t, h.socket().Path, "POST "+submitProcedure+"?uid=0 HTTP/1.1\r\nHost: elsewhere\r\nContent-Type: application/json\r\n"+
		"Authorization: Bearer other\r\nMuster-Restored: 99\r\nX-Forwarded-User: root\r\nTraceparent: 00-1\r\nContent-Length: 2\r\n\r\n{}")
	if body, _ := io.ReadAll(response.Body); string(body) != "{}" || response.Header.Get(agentsocket.ClusterHeader) != "test" {
		t.Fatalf("the response is %q, %v", body, response.Header)
	}
	got := <-h.arrived
	if len(got.TLS.PeerCertificates) > 0 {
		t.Errorf("the connection has shown the certificate of %s", got.TLS.PeerCertificates[0].Subject)
	}
	bearer := strings.TrimPrefix(got.Header.Get("Authorization"), "Bearer ")
	token, err := rpc.VerifyToken(bearer, h.identity.Roots, nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, time.Now())
	if err != nil || token.Uid != uint32(os.Geteuid()) || token.Node != "n1" {
		t.Errorf("the token says %v: %v", token, err)
	}
	for name, want := range map[string]string{"X-Forwarded-User": "", rpc.LineageHeader: "3", "Traceparent": "00-1"} {
		if value := strings.Join(got.Header.Values(name), ","); value != want {
			t.Errorf("header %s is %q, want %q", name, value, want)
		}
	}
	if got.RequestURI != submitProcedure {
		t.Errorf("the controller was asked for %s", got.RequestURI)
	}
}

func TestOnlyListedProceduresAndSmallRequestsAreForwarded(t *testing.T) {
	h := newForwardingHost(t)
	h.addController(rpc.RoleController, echo)
	client := h.socket()
	for procedure, size := range map[string]int{
		nodev1connect.AgentServiceSyncProcedure:                0,
		apiv1connect.ClusterServiceConfigureProcedure:          0,
		submitProcedure + "/../../muster.node.v1.AgentService": 0,
		submitProcedure: agentsocket.MaxForwardedBytes + 1,
	} {
		if _, err := client.Call(t.Context(), procedure, make([]byte, size)); err == nil || len(h.arrived) > 0 {
			t.Fatalf("%s with %d bytes was forwarded", procedure, size)
		}
	}
	_, err := client.Call(t.Context(), apiv1connect.JobServiceWatchJobsProcedure, nil)
	if !strings.Contains(errdetail.Sentence(err), "call a controller") {
		t.Errorf("the refusal names no remedy: %v", err)
	}
}

func TestNoTokenGoesToAServerThatIsNoController(t *testing.T) {
	h := newForwardingHost(t)
	h.addController(rpc.RoleNode, echo)
	if _, outcome, err := h.socket().Forward(t.Context(), submitProcedure, nil); outcome != agentsocket.NotSent || len(h.arrived) > 0 {
		t.Errorf("outcome %d: %v", outcome, err)
	}
}

func TestCommandsShareAConnectionAndAToken(t *testing.T) {
	h := newForwardingHost(t)
	h.addController(rpc.RoleController, echo)
	client := h.socket()
	seen := map[string]bool{}
	const commands = 10
	for range commands {
		client.CloseIdle()
		if _, err := client.Call(t.Context(), submitProcedure, nil); err != nil {
			t.Fatal(err)
		}
		got := <-h.arrived
		seen[got.RemoteAddr+got.Header.Get("Authorization")] = true
	}
	if len(seen) > commands/2 {
		t.Errorf("%d commands have used %d connections or tokens", commands, len(seen))
	}
}

func TestOneUsersFloodLeavesRoomForOthers(t *testing.T) {
	h := newForwardingHost(t)
	release := make(chan struct{})
	h.addController(rpc.RoleController, func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 0 {
			<-release
		}
	})
	flooder := h.listen(NewLocalServer(h.handler), new(uint32(1000)))
	other := h.listen(NewLocalServer(h.handler), new(uint32(1001)))
	var held sync.WaitGroup
	for range maxUserForwards {
		held.Go(func() { flooder.Call(t.Context(), submitProcedure, []byte("hold")) })
		<-h.arrived
	}
	if _, err := flooder.Call(t.Context(), submitProcedure, nil); errdetail.Reason(err) != agentsocket.ReasonNotForwarded {
		t.Errorf("a call beyond the user's bound: %v", err)
	}
	if _, err := other.Call(t.Context(), submitProcedure, nil); err != nil {
		t.Errorf("another user's call: %v", err)
	}
	close(release)
	held.Wait()
	if _, err := flooder.Call(t.Context(), submitProcedure, nil); err != nil {
		t.Errorf("a call after the flood: %v", err)
	}
}

func TestAUsersConnectionsAreBounded(t *testing.T) {
	h := newForwardingHost(t)
	server := newLocalServer(http.HandlerFunc(echo), 1)
	server.IdleTimeout = time.Hour
	first := h.listen(server, nil)
	second := &agentsocket.Client{Path: first.Path}
	if _, err := first.Call(t.Context(), "/", nil); err != nil {
		t.Fatal(err)
	}
	if _, err := second.Call(t.Context(), "/", nil); err == nil {
		t.Error("a connection beyond the bound was served")
	}
	first.CloseIdle()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, err := second.Call(ctx, "/", nil); err != nil; _, err = second.Call(ctx, "/", nil) {
		if ctx.Err() != nil {
			t.Fatal("a closed connection still counts")
		}
	}
}

func TestCallsFollowTheLeaderAndAvoidAControllerThatFailed(t *testing.T) {
	h := newForwardingHost(t)
	nameLeader := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(rpc.LeaderHeader, h.controllers[1]) }
	follower, leader := h.addController(rpc.RoleController, nameLeader), h.addController(rpc.RoleController, nameLeader)
	client := h.socket()
	wantCallAt := func(server *httptest.Server) {
		t.Helper()
		if _, err := client.Call(t.Context(), submitProcedure, nil); err != nil {
			t.Fatal(err)
		}
		if got := (<-h.arrived).Host; got != server.Listener.Addr().String() {
			t.Fatalf("the call went to %s, want %s", got, server.Listener.Addr())
		}
	}
	wantCallAt(follower)
	wantCallAt(leader)
	leader.Close()
	if _, outcome, _ := client.Forward(t.Context(), submitProcedure, nil); outcome == agentsocket.Answered {
		t.Fatal("a closed controller has answered")
	}
	wantCallAt(follower)
	wantCallAt(follower) // although it still names the leader
}

func TestAResponseThatBreaksOffIsNoAnswer(t *testing.T) {
	h := newForwardingHost(t)
	h.addController(rpc.RoleController, func(w http.ResponseWriter, _ *http.Request) {
		w.Write(make([]byte, 100_000))
		panic(http.ErrAbortHandler)
	})
	if response, outcome, _ := h.socket().Forward(t.Context(), submitProcedure, nil); outcome != agentsocket.Unknown {
		t.Errorf("outcome %d with %d bytes", outcome, len(response.Message))
	}
}

func TestTokensAreReusedOnlyForTheSameUserCertificateAndMinute(t *testing.T) {
	h := newForwardingHost(t)
	issuer := newTokenIssuer("n1", h.signer, slog.New(slog.DiscardHandler))
	now, caller := time.Now(), unix.Ucred{Uid: 1000, Gid: 100}
	issuer.now = func() time.Time { return now }
	issue := func() string {
		tokens, err := issuer.issue(&caller, originUnknown)
		if err != nil {
			t.Fatal(err)
		}
		return tokens.forControllers
	}
	for name, change := range map[string]func(){
		"another uid":           func() { caller.Uid++ },
		"another gid":           func() { caller.Gid++ },
		"a minute":              func() { now = now.Add(tokenReuse) },
		"a clock set back":      func() { now = now.Add(-time.Second) },
		"a renewed certificate": func() { h.identity = h.issue("n1", rpc.RoleNode) },
	} {
		before := issue()
		if issue() != before {
			t.Fatal("a token is not reused")
		}
		if change(); issue() == before {
			t.Errorf("a token is reused after %s", name)
		}
	}
}
