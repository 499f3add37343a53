package serve

import (
	"context"

	"connectrpc.com/connect/v2"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// controllerFollower is a Host that controllers can tell their addresses.
type controllerFollower interface {
	AddControllers(*nodev1.AnnounceControllersRequest) error
}

// restoreWitness is a host that remembers the last restore of its cluster.
type restoreWitness interface {
	RestoredIncarnation() uint64
}

// membershipService is the MembershipService.
type membershipService struct{ host controllerFollower }

// AnnounceControllers gives the agent addresses to try.
func (s membershipService) AnnounceControllers(_ context.Context, request *nodev1.AnnounceControllersRequest) (*nodev1.AnnounceControllersResponse, error) {
	if err := s.host.AddControllers(request); err != nil {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, rpc.ReasonWrongCluster, "cluster", "the announcement is refused: "+err.Error())
	}
	return &nodev1.AnnounceControllersResponse{}, nil
}
