package localsets

import (
	"cmp"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxFastAddresses bounds the time that a fetch loses on networks that do not connect the two nodes.
const maxFastAddresses = 2

// FastAddresses returns where a node's agent answers on its task network, and on interfaces that are faster than its advertised one.
func FastAddresses(spec *apiv1.NodeSpec) []string { return chooseFast(spec, linkSpeed) }

func chooseFast(spec *apiv1.NodeSpec, speedOf func(host string) int) (addresses []string) {
	advertised, port, err := net.SplitHostPort(spec.GetAgentAddress())
	if err != nil {
		return nil
	}
	usual := sync.OnceValue(func() int { return speedOf(advertised) })
	hosts := slices.DeleteFunc(slices.Clone(spec.OtherAddresses), func(host string) bool { return speedOf(host) <= usual() })
	slices.SortStableFunc(hosts, func(a, b string) int { return cmp.Compare(speedOf(b), speedOf(a)) })
	for _, host := range append([]string{spec.TaskAddress}, hosts...) {
		address := net.JoinHostPort(host, port)
		if host != "" && host != advertised && !slices.Contains(addresses, address) && len(addresses) < maxFastAddresses {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// linkSpeed returns the Mbit/s of the interface with an address or a name of this host; 0 if that is not known.
func linkSpeed(host string) int {
	wanted, _ := net.LookupIP(host)
	interfaces, _ := net.Interfaces()
	for _, link := range interfaces {
		addresses, _ := link.Addrs()
		for _, address := range addresses {
			if network, isIP := address.(*net.IPNet); isIP && slices.ContainsFunc(wanted, network.IP.Equal) {
				text, _ := os.ReadFile(filepath.Join("/sys/class/net", link.Name, "speed"))
				speed, _ := strconv.Atoi(strings.TrimSpace(string(text)))
				return max(0, speed)
			}
		}
	}
	return 0
}
