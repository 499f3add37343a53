package serve

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

// Bounds of the relay.
const (
	// maxRelays bounds the connections that are let through at a time. A whole rack may have lost its network.
	maxRelays = 256
	// relayDial bounds the connecting to a controller.
	relayDial = 2 * time.Second
	// relayIdle is the silence in both directions after which a connection is closed.
	relayIdle = 2 * time.Minute
)

// Relay lets other nodes through to controllers: HTTP/1.1 CONNECT to the API address of a member. What goes through is the caller's own TLS
// connection, which can be neither read nor changed here.
type Relay struct {
	host  Host
	log   *slog.Logger
	slots chan struct{}
	next  http.Handler

	// ctx ends what is let through, and wg counts it.
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// NewRelay returns a handler that serves CONNECT and passes everything else on to next.
func NewRelay(host Host, next http.Handler, log *slog.Logger) *Relay {
	r := &Relay{host: host, log: log, slots: make(chan struct{}, maxRelays), next: next}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close ends what is let through and waits for it. The server must take no more requests.
func (r *Relay) Close() {
	r.cancel()
	r.wg.Wait()
}

// ServeHTTP serves CONNECT, and passes everything else on.
func (r *Relay) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if req.Method != http.MethodConnect {
		r.next.ServeHTTP(w, req)
		return
	}
	r.wg.Add(1)
	defer r.wg.Done()
	name, role, ok, err := rpc.PeerOfConnection(req.TLS)
	if err != nil || !ok || role != rpc.RoleNode {
		http.Error(w, "only nodes with a certificate of this cluster may use the relay", http.StatusForbidden)
		return
	}
	if (hostRules{r.host}).isRevoked(req.Context(), req.TLS.PeerCertificates[0]) {
		http.Error(w, fmt.Sprintf("node %s was removed from the cluster", name), http.StatusForbidden)
		return
	}
	if _, members := r.host.Cluster(); !slices.Contains(members, req.Host) {
		http.Error(w, fmt.Sprintf("%s is not the API address of a controller that this node knows", req.Host), http.StatusForbidden)
		return
	}
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	default:
		http.Error(w, fmt.Sprintf("the relay is full with %d connections; try another node", maxRelays), http.StatusServiceUnavailable)
		return
	}
	ctx, cancel := context.WithTimeout(req.Context(), relayDial)
	controller, err := new(net.Dialer).DialContext(ctx, "tcp", req.Host)
	cancel()
	if err != nil {
		http.Error(w, "this node cannot reach the controller either: "+err.Error(), http.StatusBadGateway)
		return
	}
	defer controller.Close()
	caller, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil { // HTTP/2: only whole connections are let through
		http.Error(w, "use HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return
	}
	defer caller.Close()
	r.log.Info("relaying for a node that cannot reach the controllers", "caller", name, "controller", req.Host)
	if _, err := io.WriteString(caller, "HTTP/1.1 200 Connection established\r\n\r\n"); err != nil {
		return
	}
	join(r.ctx, caller, buffered.Reader, controller)
}

// join copies in both directions until one side ends, nothing comes for relayIdle, or ctx ends.
func join(ctx context.Context, caller net.Conn, fromCaller *bufio.Reader, controller net.Conn) {
	end := func() { _, _ = caller.Close(), controller.Close() }
	idle := time.AfterFunc(relayIdle, end)
	defer idle.Stop()
	defer context.AfterFunc(ctx, end)()
	var wg sync.WaitGroup
	pass := func(to io.Writer, from io.Reader) {
		wg.Go(func() {
			defer end() // a TLS connection has no use for one direction
			_, _ = io.Copy(to, &busy{from, idle})
		})
	}
	pass(controller, fromCaller)
	pass(caller, controller)
	wg.Wait()
}

// busy puts the end for idleness off whenever something is read.
type busy struct {
	io.Reader
	idle *time.Timer
}

func (b *busy) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if n > 0 {
		b.idle.Reset(relayIdle)
	}
	return n, err
}
