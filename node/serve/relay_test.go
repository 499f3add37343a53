package serve

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

// passage is a relay with a controller behind it that says back what it hears.
type passage struct {
	t          *testing.T
	ca         *pki.CA
	address    string
	controller string
	relay      *Relay
}

func newPassage(t *testing.T) *passage {
	t.Helper()
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	identity, err := ca.Issue("n1", rpc.RoleNode)
	if err != nil {
		t.Fatal(err)
	}
	controller, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = controller.Close() })
	go func() {
		for {
			conn, err := controller.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn) // it ends with the caller
			}()
		}
	}()
	host := &stand{changed: make(chan struct{}), members: []string{controller.Addr().String()}}
	next := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "as ever") })
	relay := NewRelay(host, next, slog.New(slog.DiscardHandler))
	server := httptest.NewUnstartedServer(relay)
	server.TLS, server.EnableHTTP2 = identity.ServerTLS(), true
	server.StartTLS()
	t.Cleanup(func() { server.Close(); relay.Close() })
	return &passage{t: t, ca: ca, address: server.Listener.Addr().String(), controller: controller.Addr().String(), relay: relay}
}

// ask sends a CONNECT with a certificate of the role, none if that is empty.
func (p *passage) ask(role rpc.Role, target string) (net.Conn, *http.Response) {
	p.t.Helper()
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}}
	if role != "" {
		identity, err := p.ca.Issue("other", role)
		if err != nil {
			p.t.Fatal(err)
		}
		config = identity.ClientTLS(rpc.RoleNode, "n1")
		config.NextProtos = []string{"http/1.1"}
	}
	conn, err := tls.Dial("tcp", p.address, config)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		p.t.Fatal(err)
	}
	fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: %s\r\n\r\n", target, target)
	res, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: http.MethodConnect})
	if err != nil {
		p.t.Fatal(err)
	}
	return conn, res
}

func TestANodeIsLetThroughToControllersOnly(t *testing.T) {
	p := newPassage(t)
	elsewhere, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer elsewhere.Close()
	conn, res := p.ask(rpc.RoleNode, p.controller)
	if res.StatusCode != http.StatusOK {
		t.Fatalf("a node was answered %s", res.Status)
	}
	fmt.Fprint(conn, "there and back\n")
	if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || line != "there and back\n" {
		t.Errorf("the controller answered %q, %v", line, err)
	}
	for _, c := range []struct {
		what   string
		role   rpc.Role
		target string
		says   string
	}{
		{"a caller without a certificate", "", p.controller, "only nodes"},
		{"a controller", rpc.RoleController, p.controller, "only nodes"},
		{"another port", rpc.RoleNode, elsewhere.Addr().String(), "not the API address"},
		{"another name of the controller", rpc.RoleNode, strings.Replace(p.controller, "127.0.0.1", "localhost", 1), "not the API address"},
	} {
		_, res := p.ask(c.role, c.target)
		why, _ := io.ReadAll(io.LimitReader(res.Body, 200))
		if res.StatusCode != http.StatusForbidden || !strings.Contains(string(why), c.says) {
			t.Errorf("%s: %s, %q", c.what, res.Status, why)
		}
	}
}

func TestWhatIsLetThroughIsBoundedAndEndsWithTheAgent(t *testing.T) {
	p := newPassage(t)
	conn, _ := p.ask(rpc.RoleNode, p.controller)
	for range maxRelays - 1 {
		p.relay.slots <- struct{}{}
	}
	if _, res := p.ask(rpc.RoleNode, p.controller); res.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("one too many was answered %s", res.Status)
	}
	p.relay.Close()
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("the connection outlives the relay")
	}
}

func TestOnlyNodesAreToldOfTheLease(t *testing.T) {
	f := newFixture(t)
	ask := func(config *tls.Config) (*nodev1.LeaseResponse, error) {
		transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
		defer transport.CloseIdleConnections()
		service := nodev1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, f.url)))
		return service.Lease(t.Context(), &nodev1.LeaseRequest{})
	}
	if _, err := ask(rpc.CheckingTLS(f.identity.Roots, rpc.RoleNode, "n1")); connect.CodeOf(err) != connect.CodeUnauthenticated {
		t.Errorf("somebody unknown was answered %v", err)
	}
	for _, c := range []struct {
		lease time.Duration
		want  uint64
	}{{0, 0}, {time.Microsecond, 1}, {3 * time.Second, 3000}} {
		f.lease = c.lease
		if res, err := ask(f.identity.ClientTLS(rpc.RoleNode, "n1")); err != nil || res.GetLeftMs() != c.want || res.GetNode() != "n1" {
			t.Errorf("a lease of %v was told as %v, %v", c.lease, res, err)
		}
	}
	f.lease = -1
	if _, err := ask(f.identity.ClientTLS(rpc.RoleNode, "n1")); connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("an agent that has just begun answered %v", err)
	}
}
