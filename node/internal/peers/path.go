package peers

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// pathTimeout is how long a node may take to accept or refuse a connection.
// TCP sends at least three SYNs in that time, and only a failed script with a silent node waits for it.
const pathTimeout = 4 * time.Second

// Dialer opens connections, as net.Dialer does.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Unreachable returns those of the named nodes to whose agent address the network has no path, in the order of the book. It
// only connects, which the kernel answers: an agent that is busy, stopped or gone is no network fault. Nodes that the book
// lacks are not tried.
func (b *Book) Unreachable(ctx context.Context, dialer Dialer, names []string) []string {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	peers := b.Peers().GetPeers()
	found := make([]string, len(peers))
	var dials sync.WaitGroup
	for i, peer := range peers {
		if len(peer.GetAddresses()) == 0 || !slices.Contains(names, peer.GetName()) {
			continue
		}
		dials.Go(func() {
			conn, err := dialer.DialContext(ctx, "tcp", peer.GetAddresses()[0])
			if err == nil {
				_ = conn.Close() // it has answered
			} else if isNetworkFault(err) {
				found[i] = peer.GetName()
			}
		})
	}
	dials.Wait()
	return slices.DeleteFunc(found, func(name string) bool { return name == "" })
}

func isNetworkFault(err error) bool {
	netErr, isNetErr := errors.AsType[net.Error](err)
	timedOut := isNetErr && netErr.Timeout()
	return timedOut || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}
