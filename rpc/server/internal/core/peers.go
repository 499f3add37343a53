package core

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/fsm/replica"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc/client"
)

// Peers finds the other controllers. Addresses come from the state; while the state does not name a member yet, the
// seeds are asked who they are.
type Peers struct {
	Client  *client.Client
	replica Replica
	Seeds   []string

	mu      sync.Mutex
	clients map[string]PeerClient // by address
	found   map[string]string     // address by id, from seeds
	moved   map[string]string     // address by id, of members that are not where the state has them
}

// PeerClient calls the services that another controller offers to controllers.
type PeerClient interface {
	peerv1connect.PeerServiceClient
	peerv1connect.HistoryServiceClient
	peerv1connect.RestoreServiceClient
}

type peerClients struct {
	peerv1connect.PeerServiceClient
	peerv1connect.HistoryServiceClient
	peerv1connect.RestoreServiceClient
}

// NewPeers makes the connections; see server.NewPeers.
func NewPeers(c *client.Client, r Replica, seeds []string) *Peers {
	return &Peers{Client: c, replica: r, Seeds: seeds,
		clients: map[string]PeerClient{}, found: map[string]string{}, moved: map[string]string{}}
}

// At returns the service of the controller at an address.
func (p *Peers) At(address string) PeerClient {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, ok := p.clients[address]
	if !ok {
		connection := p.Client.Peer(address)
		c = peerClients{peerv1connect.NewPeerServiceClient(connection), peerv1connect.NewHistoryServiceClient(connection),
			peerv1connect.NewRestoreServiceClient(connection)}
		p.clients[address] = c
	}
	return c
}

// AddressOf returns the API address of a member from the state here, or "".
func (p *Peers) AddressOf(id string) string {
	if id == "" {
		return ""
	}
	if address := p.MovedTo(id); address != "" {
		return address
	}
	for member := range p.replica.View().Members() {
		if member.Id == id {
			return member.ApiAddress
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.found[id]
}

// Find returns the service of the member with an id, asking the seeds if the state does not name it; nil if nobody knows
// its address.
func (p *Peers) Find(ctx context.Context, id string) PeerClient {
	if address := p.AddressOf(id); address != "" {
		return p.At(address)
	}
	for _, seed := range p.Seeds {
		status, err := p.AskStatus(ctx, seed, &peerv1.StatusRequest{})
		if err != nil || status.Member == nil {
			continue
		}
		p.mu.Lock()
		p.found[status.Member.Id] = seed
		p.mu.Unlock()
		if status.Member.Id == id {
			return p.At(seed)
		}
	}
	return nil
}

// FindLeader returns the leader and, if it is another controller whose address is known, its service.
func (p *Peers) FindLeader(ctx context.Context) (replica.Leader, PeerClient) {
	leader := p.replica.Leader()
	if leader.IsSelf || leader.ID == "" {
		return leader, nil
	}
	return leader, p.Find(ctx, leader.ID)
}

// SetMoved notes that a member was found at another API address than the state has.
func (p *Peers) SetMoved(id, address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved[id] = address
}

// MovedTo returns the API address at which a member was found after it had moved; empty if it has not.
func (p *Peers) MovedTo(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.moved[id]
}

// AskStatus asks the controller at an address how it is, and waits at most StatusTimeout.
func (p *Peers) AskStatus(ctx context.Context, address string, request *peerv1.StatusRequest) (*peerv1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, StatusTimeout)
	defer cancel()
	return p.At(address).Status(ctx, request)
}
