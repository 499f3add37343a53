package sattach

import (
	"context"
	"math/rand/v2"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// firstGuestOffset is where the offsets of writers other than the step's launcher begin; see WriteInputRequest.
const firstGuestOffset = 1 << 63

// onward is the cluster for one who comes later: its input has offsets that no other writer uses, and its end is not
// the end of the step's stdin.
type onward struct {
	launch.Cluster
	start uint64
}

func newOnward(cluster launch.Cluster) *onward {
	return &onward{Cluster: cluster, start: firstGuestOffset + rand.Uint64N(1<<62)}
}

// Node reaches an agent.
func (o *onward) Node(address string) nodev1connect.NodeServiceClient {
	return &latecomer{NodeServiceClient: o.Cluster.Node(address), start: o.start}
}

type latecomer struct {
	nodev1connect.NodeServiceClient
	start uint64
}

// WriteInput moves the piece to this writer's offsets.
func (l *latecomer) WriteInput(ctx context.Context, r *nodev1.WriteInputRequest) (*nodev1.WriteInputResponse, error) {
	if len(r.GetData()) > 0 {
		moved := proto.CloneOf(r)
		moved.Offset, moved.End = l.start+r.GetOffset(), false
		if _, err := l.NodeServiceClient.WriteInput(ctx, moved); err != nil {
			return nil, err
		}
	}
	return &nodev1.WriteInputResponse{Offset: r.GetOffset() + uint64(len(r.GetData()))}, nil
}
