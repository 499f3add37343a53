package peers

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// pathTimeout is how long a node may take to accept or refuse a connection.
// TCP sends at least three SYNs in that time, and only a failed step with a silent peer waits for it.
const pathTimeout = 4 * time.Second

// Dialer opens connections, as net.Dialer does.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Named returns those of the named nodes that the book has, each with its agent's address only.
func (b *Book) Named(names []string) []*nodev1.Peer {
	var named []*nodev1.Peer
	for _, peer := range b.Peers().GetPeers() {
		if len(peer.GetAddresses()) > 0 && slices.Contains(names, peer.GetName()) {
			named = append(named, &nodev1.Peer{Name: peer.GetName(), Addresses: peer.GetAddresses()[:1]})
		}
	}
	return named
}

func isNetworkFault(err error) bool {
	netErr, isNetErr := errors.AsType[net.Error](err)
	timedOut := isNetErr && netErr.Timeout()
	return timedOut || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}
