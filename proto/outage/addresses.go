package outage

import (
	"net"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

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
		if _, port, err := net.SplitHostPort(address); err == nil && taskHost != "" {
			add(net.JoinHostPort(taskHost, port))
		}
	}
	return list
}
