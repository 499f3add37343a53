// Package loopback finds addresses for servers that a test starts later, or restarts.
//
// A port that the kernel chose can go to any other socket before the server binds it. These ports lie below the kernel's range,
// and below that of `muster dev`.
package loopback

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"testing"
)

const (
	span             = 5000
	firstOwnPort     = 10000
	firstGeneralPort = firstOwnPort + span
)

var (
	start = rand.Uint32N(span)
	tried atomic.Uint32
)

// Address returns a free port on a loopback address of this process alone.
func Address(t testing.TB) netip.AddrPort {
	t.Helper()
	pid := os.Getpid()
	return findFree(t, netip.AddrFrom4([4]byte{127, byte(64 + pid>>16), byte(pid >> 8), byte(pid)}), firstOwnPort)
}

// Port returns a free port for a server that chooses its address itself.
func Port(t testing.TB) uint16 {
	t.Helper()
	return findFree(t, netip.AddrFrom4([4]byte{127, 0, 0, 1}), firstGeneralPort).Port()
}

func findFree(t testing.TB, host netip.Addr, firstPort uint16) netip.AddrPort {
	t.Helper()
	var err error
	for range span {
		address := netip.AddrPortFrom(host, firstPort+uint16((start+tried.Add(1))%span))
		var listener net.Listener
		if listener, err = net.Listen("tcp", address.String()); err == nil && listener.Close() == nil {
			return address
		}
	}
	t.Fatalf("no port from %d on is free: %v", firstPort, err)
	return netip.AddrPort{}
}
