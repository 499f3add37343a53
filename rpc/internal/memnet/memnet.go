// Package memnet is a network in memory, on which tests run real clients and servers in virtual time (testing/synctest).
// A goroutine that waits on a real socket would keep that time from passing.
package memnet

import (
	"context"
	"net"
	"sync"
	"syscall"

	"google.golang.org/grpc/test/bufconn"
)

const (
	// bufferBytes stands in for the kernel's buffers. Without any, two ends that write at once would block each other.
	bufferBytes = 256 << 10
	// lastRealPort is below the ports of all addresses, so a real dial by mistake reaches nothing.
	lastRealPort = 65535
)

// Network connects those who dial with those who listen. The zero value has no listeners.
type Network struct {
	mu        sync.Mutex
	addresses int
	listeners map[string]*bufconn.Listener
}

// NewAddress returns an address at which nothing listens yet.
func (n *Network) NewAddress() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addresses++
	return (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: lastRealPort + n.addresses}).String()
}

// Listen takes the connections to an address, in place of any earlier listener.
func (n *Network) Listen(address string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[string]*bufconn.Listener{}
	}
	n.listeners[address] = bufconn.Listen(bufferBytes)
	return n.listeners[address]
}

// Dial is like net.Dialer.DialContext. The connection is refused unless the address has an open listener.
func (n *Network) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	n.mu.Lock()
	listener := n.listeners[address]
	n.mu.Unlock()
	if listener != nil {
		if conn, err := listener.DialContext(ctx); err == nil || ctx.Err() != nil {
			return conn, err
		}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
}
