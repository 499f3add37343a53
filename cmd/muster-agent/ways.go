package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of the search for a way through other nodes.
const (
	// wayStagger is the pause before the next address is tried beside those that have not answered yet.
	wayStagger = 100 * time.Millisecond
	// mostWays bounds the addresses that are tried for one connection.
	mostWays = 32
	// directPatience is how long a controller has to accept a connection before a relay is tried, which would add load to a busy one.
	directPatience = time.Second
)

// errDirect says that no way around would help. A controller that answers late because it, or this node, has too much to do would have even more
// to do if a thousand nodes came to it through each other.
var errDirect = errors.New("it accepts connections from this node: it is busy, not unreachable")

// ways makes connections to controllers through other nodes, which let them through (serve.Handler). It is safe for concurrent use.
type ways struct {
	// config is for the connection to the other node; peers are the nodes that may be asked, the best first.
	config *tls.Config
	peers  func() []*nodev1.Peer

	mu   sync.Mutex
	open map[net.Conn]bool
}

func newWays(config *tls.Config, peers func() []*nodev1.Peer) *ways {
	config = config.Clone()
	config.NextProtos = []string{"http/1.1"} // over HTTP/2 a connection cannot be taken over
	return &ways{config: config, peers: peers, open: map[net.Conn]bool{}}
}

// dial returns the first connection that comes about, through whichever node.
func (w *ways) dial(ctx context.Context, _, controller string) (net.Conn, error) {
	if conn, err := (&net.Dialer{Timeout: directPatience}).DialContext(ctx, "tcp", controller); err == nil {
		_ = conn.Close()
		return nil, fmt.Errorf("not trying a relay to %s: %w", controller, errDirect)
	}
	addresses := orderRelays(w.peers())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results, out, errs := make(chan result, len(addresses)), 0, []error(nil)
	for next := time.NewTimer(0); ; {
		var more <-chan time.Time
		if len(addresses) > 0 {
			more = next.C
		} else if out == 0 {
			return nil, fmt.Errorf("no other node can relay to %s: %w", controller, errors.Join(errs...))
		}
		select {
		case <-more:
			address := addresses[0]
			addresses = addresses[1:]
			out++
			go func() {
				conn, err := w.through(ctx, address, controller)
				results <- result{conn, err}
			}()
			next.Reset(wayStagger)
		case r := <-results:
			out--
			if r.err == nil {
				go func() { // those that come later, and soon: their context has ended
					for range out {
						if late := <-results; late.conn != nil {
							_ = late.conn.Close()
						}
					}
				}()
				return w.keep(r.conn), nil
			}
			errs = append(errs, r.err)
			next.Reset(0)
		}
	}
}

// orderRelays returns the addresses to try. It advances through peers and their networks at once, because either may be what has failed.
func orderRelays(peers []*nodev1.Peer) (addresses []string) {
	for round := range mostWays {
		for i, p := range peers[:min(round+1, len(peers))] {
			if network := round - i; network < len(p.GetAddresses()) {
				addresses = append(addresses, p.Addresses[network])
			}
		}
	}
	return addresses[:min(len(addresses), mostWays)]
}

// through makes a connection to a controller through the node at an address.
func (w *ways) through(ctx context.Context, address, controller string) (_ net.Conn, err error) {
	conn, err := (&tls.Dialer{Config: w.config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("through %s: %w", address, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer func() {
		if !stop() && err == nil {
			err = ctx.Err()
		}
		if err != nil {
			_ = conn.Close()
		}
	}()
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: controller}, Host: controller}
	if err := request.Write(conn); err != nil {
		return nil, fmt.Errorf("through %s: %w", address, err)
	}
	answer := bufio.NewReader(conn)
	response, err := http.ReadResponse(answer, request)
	if err != nil {
		return nil, fmt.Errorf("through %s: %w", address, err)
	}
	if response.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(response.Body, 300)) // the code says it, too
		return nil, fmt.Errorf("through %s: %s: %s", address, response.Status, strings.TrimSpace(string(why)))
	}
	if answer.Buffered() > 0 { // a controller waits for the first word
		return nil, fmt.Errorf("through %s: unexpected data after the relay's response", address)
	}
	return conn, nil
}

// keep remembers a connection until it is closed.
func (w *ways) keep(conn net.Conn) net.Conn {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open[conn] = true
	return &kept{conn, w}
}

// turn closes all connections: the next ones may go other ways.
func (w *ways) turn() {
	w.mu.Lock()
	conns := slices.Collect(maps.Keys(w.open))
	w.mu.Unlock()
	for _, c := range conns {
		_ = c.Close() // whoever reads finds out
	}
}

// kept is a connection that is forgotten when it is closed.
type kept struct {
	net.Conn
	ways *ways
}

// Close closes the connection.
func (k *kept) Close() error {
	k.ways.mu.Lock()
	delete(k.ways.open, k.Conn)
	k.ways.mu.Unlock()
	return k.Conn.Close()
}

// detour calls controllers through other nodes.
type detour struct {
	controllers
	ways *ways
}

// Turn gives up the connections that there are.
func (d detour) Turn() { d.ways.turn() }

var _ node.Detour = detour{}

// openDetour returns the way through other nodes; direct says how controllers are called without it.
func openDetour(direct client.Direct, peers func() []*nodev1.Peer) detour {
	w := newWays(direct.NodeTLS, peers)
	direct.Dial = w.dial
	return detour{controllers{client.OpenDirect(direct)}, w}
}
