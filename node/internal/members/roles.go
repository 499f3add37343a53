package members

import (
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// rolesFile is the format for a job with roles.
type rolesFile struct {
	Generation uint32          `json:"generation"`
	Roles      map[string]role `json:"roles"`
}

type role struct {
	Ready  bool   `json:"ready"`
	Wanted uint32 `json:"wanted"`
	// Addresses are those of the replicas that are ready.
	Addresses []string  `json:"addresses"`
	Replicas  []replica `json:"replicas"`
}

type replica struct {
	ID       uint32 `json:"id"`
	NodeList string `json:"node_list"`
	// Address is empty unless it is ready.
	Address  string `json:"address"`
	Restarts uint32 `json:"restarts"`
}

func describeRoles(order *nodev1.DesiredAttempt) rolesFile {
	// The first counts the changes of replicas, the second those of their nodes.
	content := rolesFile{Generation: order.GetRolesGeneration() + order.GetGeneration(), Roles: map[string]role{}}
	for _, status := range order.GetRoles() {
		own := role{Ready: status.IsReady, Wanted: status.Wanted, Addresses: []string{}, Replicas: []replica{}}
		for _, r := range status.Replicas {
			own.Replicas = append(own.Replicas, replica{ID: r.Id, NodeList: r.NodeList, Address: r.Address, Restarts: r.Restarts})
			if r.Address != "" {
				own.Addresses = append(own.Addresses, r.Address)
			}
		}
		content.Roles[status.Name] = own
	}
	return content
}
