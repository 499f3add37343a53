package server

import (
	"context"
	"fmt"

	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// Peers finds the other controllers. Addresses come from the state; while the state does not name a member yet, the
// seeds are asked who they are.
type Peers struct{ directory *core.Peers }

// NewPeers makes the connections to the other controllers of a member. The client has this controller's certificate; seeds
// are API addresses to ask while the state names nobody.
func NewPeers(c *client.Client, r Replica, seeds []string) *Peers {
	return &Peers{core.NewPeers(c, r, seeds)}
}

// Digest asks a member for its digest at a marked entry.
func (p *Peers) Digest(ctx context.Context, member string, index uint64) (*peerv1.DigestResponse, error) {
	service, err := p.need(ctx, member)
	if err != nil {
		return nil, err
	}
	return service.Digest(ctx, &peerv1.DigestRequest{Index: index})
}

// Quarantine tells a member that its state differs from the majority's.
func (p *Peers) Quarantine(ctx context.Context, member string, request *peerv1.QuarantineRequest) error {
	service, err := p.need(ctx, member)
	if err != nil {
		return err
	}
	_, err = service.Quarantine(ctx, request)
	return err
}

func (p *Peers) need(ctx context.Context, member string) (core.PeerClient, error) {
	if service := p.directory.Find(ctx, member); service != nil {
		return service, nil
	}
	return nil, fmt.Errorf("the address of member %s is not known: it has not announced itself yet", member)
}
