package extension

import (
	"context"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/rpc"
)

// Service is the WitnessService of one node. Except for HasLease it takes no lock of the agent, so a busy agent still answers.
type Service struct {
	Node     string
	Instance *apiv1.Instance
	Register *witness.Register
	HasLease func() bool
	// Called, unless nil, is told of each call by another node, and for how long that node may count on this one without another call.
	Called func(duty time.Duration)
}

// Extend answers the node that the caller's certificate names.
func (s Service) Extend(ctx context.Context, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	if s.Called != nil {
		s.Called(keepOpenInterval + longestGreetingPause)
	}
	if request.GetOnlyInOutage() && s.HasLease() {
		return nil, rpc.Refuse(connect.CodeUnavailable, "NO_OUTAGE", "node "+s.Node, "node "+s.Node+" has a lease, so the controllers are not down")
	}
	agreed, err := s.Register.Extend(rpc.PrincipalOf(ctx).GetName(), request)
	if err != nil {
		return nil, s.refuse(err)
	}
	return &nodev1.ExtendResponse{Witness: s.Node, Agreed: agreed}, nil
}

// Inspect answers the leader.
func (s Service) Inspect(_ context.Context, request *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	left, err := s.Register.Inspect(request)
	if err != nil {
		return nil, s.refuse(err)
	}
	return &nodev1.InspectResponse{Instance: s.Instance, LeftMs: left}, nil
}

func (s Service) refuse(err error) error {
	return rpc.Refuse(connect.CodeUnavailable, "WITNESS_UNAVAILABLE", "node "+s.Node,
		"node "+s.Node+" cannot act as a witness: "+err.Error())
}
