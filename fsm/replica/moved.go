package replica

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"
)

// movedPeers has the Raft addresses of members that are not where the configuration has them. Changing the configuration needs a
// leader, and there is none until the members reach each other.
type movedPeers struct {
	mu      sync.Mutex
	address map[raft.ServerID]raft.ServerAddress
}

// dialAddress is addressFor with a moved member's present address.
func (p *movedPeers) dialAddress(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	p.mu.Lock()
	defer p.mu.Unlock()
	if address, moved := p.address[id]; moved {
		return addressFor(id, address)
	}
	return addressFor(id, configured)
}

// SetPeerAddress makes this member dial another one at an address, whatever the configuration says. A wrong address does no
// harm beyond the missing contact, because a connection names the member that it is meant for.
func (m *Member[V]) SetPeerAddress(id, address string) {
	m.moved.mu.Lock()
	defer m.moved.mu.Unlock()
	if m.moved.address == nil {
		m.moved.address = map[raft.ServerID]raft.ServerAddress{}
	}
	m.moved.address[raft.ServerID(id)] = raft.ServerAddress(address)
}

// Readdress records a member's new address in the configuration. The member keeps its id and its vote. Leader only.
func (m *Member[V]) Readdress(ctx context.Context, id, address string) error {
	if _, err := m.server(id); err != nil {
		return err
	}
	// For a known id AddNonvoter changes only the address.
	return m.change(ctx, "change the address of "+id, func() raft.IndexFuture {
		return m.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address), 0, memberTimeout)
	})
}
