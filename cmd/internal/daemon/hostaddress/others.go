package hostaddress

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// localInterfaces are the name prefixes of interfaces for containers and virtual machines. Many hosts have the same address there.
var localInterfaces = []string{"docker", "br-", "virbr", "cni", "flannel", "cali", "cilium", "kube-", "nodelocaldns", "lxc", "lxd", "podman", "usb", "idrac"}

// interfaceAddress is an address of an interface.
type interfaceAddress struct {
	name    string
	address netip.Addr
}

// Others returns one address of each interface at which a listener also answers, besides the interface of the advertised HOST:PORT.
func Others(listen, advertised string) []string {
	if host, _, err := net.SplitHostPort(listen); err != nil || !IsWildcard(host) {
		return nil
	}
	host, _, _ := net.SplitHostPort(advertised)
	if IsLoopback(host) { // a cluster on one machine
		return nil
	}
	return chooseOthers(listInterfaceAddresses(), host)
}

func chooseOthers(addresses []interfaceAddress, advertisedHost string) (others []string) {
	isCovered := map[string]bool{}
	for _, a := range addresses {
		isLocal := slices.ContainsFunc(localInterfaces, func(prefix string) bool { return strings.HasPrefix(a.name, prefix) })
		isCovered[a.name] = isCovered[a.name] || isLocal || a.address.String() == advertisedHost
	}
	for _, a := range addresses {
		if !isCovered[a.name] {
			isCovered[a.name], others = true, append(others, a.address.String())
		}
	}
	return others
}

// listInterfaceAddresses returns the usable addresses of the interfaces that are up, IPv4 first.
func listInterfaceAddresses() (addresses []interfaceAddress) {
	interfaces, _ := net.Interfaces() // without the list there is no address to find
	for _, candidate := range interfaces {
		if candidate.Flags&net.FlagUp == 0 {
			continue
		}
		prefixes, _ := candidate.Addrs()
		for _, text := range prefixes {
			if prefix, err := netip.ParsePrefix(text.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
				addresses = append(addresses, interfaceAddress{candidate.Name, prefix.Addr()})
			}
		}
	}
	slices.SortStableFunc(addresses, func(a, b interfaceAddress) int { return a.address.BitLen() - b.address.BitLen() })
	return addresses
}
