package pmi

import (
	"context"
	"sync"
)

// Star is one node's end of the connections between a step's nodes. Implementations: *Root, *Leaf, *LazyLeaf.
type Star interface {
	Exchange
	// Gather is Exchange for opaque data: it returns the contributions of all nodes, joined in the order of nodes.
	Gather(ctx context.Context, fence uint64, mine []byte) ([]byte, error)
	// Relay sends data to StarConfig.Relayed of another node. The data is dropped if a connection is missing or busy.
	Relay(to int, data []byte)
	// Start begins to connect or to accept.
	Start()
	// Close tells the other nodes that this one has ended.
	Close()
}

func exchangePairs(ctx context.Context, star Star, fence uint64, mine []Pair) ([]Pair, error) {
	all, err := star.Gather(ctx, fence, encodePairs(mine))
	if err != nil {
		return nil, err
	}
	return decodePairs(all)
}

// Shared lets the PMI server and the PMIx server of a node use one star. It numbers the fences of both.
type Shared struct {
	star     Star
	hasPMIx  bool
	firstUse func()
	// fences holds the number of completed fences. Taking it out is the turn to run the next one.
	fences chan uint64
}

// NewShared shares a star, which is nil for a step on one node. firstUse is called before the first fence.
func NewShared(star Star, hasPMIx bool, firstUse func()) *Shared {
	s := &Shared{star: star, hasPMIx: hasPMIx, firstUse: sync.OnceFunc(firstUse), fences: make(chan uint64, 1)}
	s.fences <- 0
	return s
}

// Gather runs the next fence and returns the data of all nodes, joined in the order of nodes.
func (s *Shared) Gather(ctx context.Context, mine []byte) ([]byte, error) {
	s.firstUse()
	if s.star == nil {
		return mine, nil
	}
	select {
	case completed := <-s.fences:
		defer func() { s.fences <- completed + 1 }()
		return s.star.Gather(ctx, completed+1, mine)
	case <-ctx.Done():
		return nil, ErrEnded
	}
}

// Exchange implements Exchange. The PMI server's own count of fences is ignored.
func (s *Shared) Exchange(ctx context.Context, _ uint64, mine []Pair) ([]Pair, error) {
	all, err := s.Gather(ctx, encodePairs(mine))
	if err != nil {
		return nil, err
	}
	return decodePairs(all)
}

// Left implements Exchange. A task that closes its PMI connection may still use PMIx, so with PMIx only the end of the task counts,
// which the owner of the star reports.
func (s *Shared) Left(rank int) {
	if s.star != nil && !s.hasPMIx {
		s.star.Left(rank)
	}
}

// Abort implements Exchange.
func (s *Shared) Abort(f Failure) {
	if s.star != nil {
		s.star.Abort(f)
	}
}

// Relay is Star.Relay.
func (s *Shared) Relay(to int, data []byte) {
	if s.star != nil {
		s.star.Relay(to, data)
	}
}
