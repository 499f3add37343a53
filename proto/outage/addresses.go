package outage

import (
	"net"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MaxOtherAddresses bounds NodeSpec.other_addresses. A GPU server has up to eight fabric interfaces.
const MaxOtherAddresses = 8

// AgentAddresses returns where a node's agent or its lease keeper may answer (host:port), on every network that is known.
func AgentAddresses(spec *apiv1.NodeSpec) []string {
	taskHost := spec.GetTaskAddress()
	if host, _, err := net.SplitHostPort(taskHost); err == nil {
		taskHost = host
	}
	var list []string
	add := func(address string) {
		if address != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	for _, address := range []string{spec.GetAgentAddress(), spec.GetKeeperAddress()} {
		add(address)
		_, port, err := net.SplitHostPort(address)
		for _, host := range append([]string{taskHost}, spec.GetOtherAddresses()...) {
			if err == nil && host != "" {
				add(net.JoinHostPort(host, port))
			}
		}
	}
	return list
}
