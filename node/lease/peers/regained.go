package peers

import (
	"context"
	"sync"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
)

// leaseWatch passes questions on, and notices when a peer that had no lease has one again.
type leaseWatch struct {
	witness.Peers
	regained func()

	mu sync.Mutex
	// without are the peers that have answered without a lease since regained was last called.
	without map[string]bool
}

// Lease implements witness.Peers.
func (w *leaseWatch) Lease(ctx context.Context, address string) (*nodev1.LeaseResponse, error) {
	res, err := w.Peers.Lease(ctx, address)
	if err == nil && w.noteAnswer(res) {
		w.regained()
	}
	return res, err
}

// noteAnswer reports whether the answer is the first sign that an outage has ended.
func (w *leaseWatch) noteAnswer(res *nodev1.LeaseResponse) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if res.GetLeftMs() == 0 {
		w.without[res.GetNode()] = true
		return false
	}
	if !w.without[res.GetNode()] {
		return false
	}
	clear(w.without)
	return true
}

// forget drops the answers of an outage that is over for this node.
func (w *leaseWatch) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.without)
}
