package peers

import (
	"context"
	"errors"
	"sync"
	"syscall"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// answer is what a connection to an address comes to, from the worst to the best.
type answer uint8

const (
	silent answer = iota
	refused
	accepted
	// unknown is a local error, which says nothing about the network.
	unknown
)

// Paths checks the network to other nodes. It is safe for concurrent use.
type Paths struct {
	dialer Dialer

	mu sync.Mutex
	// best has the best answer so far of each address on a task network. It grows no larger than the cluster.
	best map[string]answer
}

// NewPaths returns paths of which none has been checked.
func NewPaths(dialer Dialer) *Paths { return &Paths{dialer: dialer, best: map[string]answer{}} }

// BrokenPath is an address of another node that answers worse than it should.
type BrokenPath struct {
	Node, Address string
	// IsRefused is false if there was no answer at all.
	IsRefused bool
}

// Check connects to all addresses of the peers, and returns one broken path or nil. A peer's first address is its agent's, which
// must accept. The others need only answer as well as they ever have: a site may close the agent's port on its task network.
func (p *Paths) Check(ctx context.Context, peers []*nodev1.Peer) *BrokenPath {
	dialCtx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	answers := make([][]answer, len(peers))
	var dials sync.WaitGroup
	for i, peer := range peers {
		answers[i] = make([]answer, len(peer.GetAddresses()))
		for j, address := range peer.GetAddresses() {
			dials.Go(func() { answers[i][j] = connect(dialCtx, p.dialer, address) })
		}
	}
	dials.Wait()
	if ctx.Err() != nil {
		return nil
	}
	var broken *BrokenPath
	for i, peer := range peers {
		for j, address := range peer.GetAddresses() {
			got, expected := answers[i][j], accepted
			if j > 0 {
				expected = p.recordAnswer(address, got)
			}
			if got < expected && (broken == nil || broken.IsRefused && got == silent) { // A refusal may be only an agent's restart.
				broken = &BrokenPath{Node: peer.GetName(), Address: address, IsRefused: got == refused}
			}
		}
	}
	return broken
}

// recordAnswer returns the best answer that an address has given.
func (p *Paths) recordAnswer(address string, got answer) answer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if got != unknown {
		p.best[address] = max(p.best[address], got)
	}
	return p.best[address]
}

// connect asks only the other node's kernel, so an agent that is busy or stopped still accepts.
func connect(ctx context.Context, dialer Dialer, address string) answer {
	conn, err := dialer.DialContext(ctx, "tcp", address)
	switch {
	case err == nil:
		_ = conn.Close() // it has answered
		return accepted
	case errors.Is(err, syscall.ECONNREFUSED):
		return refused
	case isNetworkFault(err):
		return silent
	}
	return unknown
}
