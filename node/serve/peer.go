package serve

import (
	"context"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// ReasonLeaseUnknown: the agent has just begun, and nobody can tell yet whether it gets a lease.
const ReasonLeaseUnknown = "LEASE_UNKNOWN"

// Witness is a Host that can be a witness of other nodes.
type Witness interface {
	WitnessService() nodev1connect.WitnessServiceHandler
}

// peerService is the PeerService.
type peerService struct {
	host Host
	// name is the node's, which never changes.
	name string
}

// Lease says whether the node has a lease.
func (s *peerService) Lease(context.Context, *nodev1.LeaseRequest) (*nodev1.LeaseResponse, error) {
	left, known := s.host.Lease()
	if !known {
		return nil, rpc.Refuse(connect.CodeUnavailable, ReasonLeaseUnknown, "node "+s.name,
			"the agent of node "+s.name+" has just started and has no lease yet; try again shortly")
	}
	// Rounded up: 0 means none.
	return &nodev1.LeaseResponse{Node: s.name, LeftMs: uint64((left + 999999) / 1000000)}, nil
}
