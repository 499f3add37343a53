package hostaddress

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"
)

// lookupTimeout bounds the name lookup of one peer, so that a dead name server does not hold up a start.
const lookupTimeout = 2 * time.Second

// beyondDefaultRoute are addresses reserved for documentation (RFC 5737, RFC 3849). Only a default route leads to them.
var beyondDefaultRoute = []string{"203.0.113.1:9", "[2001:db8::1]:9"}

// Advertised returns the HOST:PORT at which others reach a listener. That is listen itself, unless it names all interfaces.
// Peers are HOST:PORT of other hosts of the cluster.
func Advertised(ctx context.Context, listen string, peers []string) (string, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", err
	}
	if !IsWildcard(host) {
		return listen, nil
	}
	address, err := Detect(ctx, peers)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(address.String(), port), nil
}

// IsHostPort reports whether address is HOST:PORT with a valid port.
func IsHostPort(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	_, err = net.LookupPort("tcp", port)
	return err == nil
}

// IsWildcard reports whether a listener at host serves all interfaces.
func IsWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// IsLoopback reports whether host is reachable only from this machine.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// Detect returns the source address of the route to the first remote peer, else that of the default route, else the first
// address of an interface that is up. A host that has no network gets the loopback address, unless it has remote peers.
func Detect(ctx context.Context, peers []string) (netip.Addr, error) {
	var remote []string
	for _, peer := range peers {
		if host, _, err := net.SplitHostPort(peer); err == nil && !IsLoopback(host) {
			remote = append(remote, peer)
		}
	}
	for _, destinations := range [][]string{remote, beyondDefaultRoute} {
		for _, destination := range destinations {
			if source := findSource(ctx, destination); source.IsGlobalUnicast() {
				return source, nil
			}
		}
	}
	if addresses := listInterfaceAddresses(); len(addresses) > 0 {
		return addresses[0].address, nil
	}
	if len(remote) > 0 {
		return netip.Addr{}, fmt.Errorf("this host has no network address to reach %s from: bring up the network, or set --advertise",
			strings.Join(remote, ", "))
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
}

// findSource returns the zero address if there is no route. Connecting a UDP socket only selects the route.
func findSource(ctx context.Context, destination string) netip.Addr {
	conn, err := (&net.Dialer{Timeout: lookupTimeout}).DialContext(ctx, "udp", destination)
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}
