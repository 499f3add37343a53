package witness

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Bounds of the questions.
const (
	// askLeast and askMost bound how long peers may take to answer, which is a third of the fence window. The deadline is near, and a
	// silent peer counts as having a lease.
	askLeast = 200 * time.Millisecond
	askMost  = 2 * time.Second
	// againLeast is the least pause between two rounds of questions.
	againLeast = 20 * time.Millisecond
	// reachTimeout is how long a node may take to answer while the job waits. It is asked again after reachPause, in case a packet was lost.
	reachTimeout = time.Second
	reachPause   = 500 * time.Millisecond
)

// Peers is how other nodes are spoken with. Implementations are safe for concurrent use and keep connections for the next question.
type Peers interface {
	// Lease asks the agent at an address (host:port) what is left of its lease. The error says that it did not tell.
	Lease(ctx context.Context, address string) (*nodev1.LeaseResponse, error)
	// Greet returns nil if an agent of the cluster answers at an address.
	Greet(ctx context.Context, address string) error
}

// GoOn asks the peers of a book until so many have no lease that a node may go on without one, and returns its new deadline on the given clock:
// the fence window after the question that was answered so. false if ctx ended before.
func GoOn(ctx context.Context, peers Peers, book *nodev1.PeerBook, window time.Duration, clock func() time.Duration) (deadline time.Duration, ok bool) {
	for ctx.Err() == nil {
		began := clock()
		v := ask(ctx, peers, book, min(max(window/3, askLeast), askMost))
		if v.GoOn {
			return began + window, true
		}
		again := window / 3
		if v.Next > 0 { // their leases may be over sooner
			again = min(again, v.Next)
		}
		wake.Sleep(ctx, max(again-(clock()-began), againLeast))
	}
	return 0, false
}

// ask asks all peers at all their addresses at once. It returns when the verdict is to go on, when it may be another, when all have answered, or
// when the time is over.
func ask(ctx context.Context, peers Peers, book *nodev1.PeerBook, within time.Duration) Verdict {
	ctx, cancel := context.WithTimeout(ctx, within)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	type answer struct {
		name string
		left time.Duration
	}
	told, pending := make(chan answer), 0
	for _, p := range book.GetPeers() {
		for _, address := range p.GetAddresses() {
			pending++
			wg.Go(func() {
				a := answer{}
				// Another node may have the address by now: then nothing is known of this one.
				if res, err := peers.Lease(ctx, address); err == nil && res.GetNode() == p.GetName() {
					a = answer{res.GetNode(), time.Duration(res.GetLeftMs()) * time.Millisecond}
				}
				select {
				case told <- a:
				case <-ctx.Done():
				}
			})
		}
	}
	answers := Answers{}
	v := Decide(book, answers)
	other := time.NewTimer(within)
	defer other.Stop()
	for ; pending > 0 && !v.GoOn; pending-- {
		select {
		case <-ctx.Done():
			return v
		case <-other.C:
			return v
		case a := <-told:
			if a.name == "" {
				continue
			}
			// On two networks it may have answered before and after a renewal.
			answers[a.name] = max(answers[a.name], a.left)
			if v = Decide(book, answers); v.Next > 0 {
				other.Reset(v.Next)
			}
		}
	}
	return v
}
