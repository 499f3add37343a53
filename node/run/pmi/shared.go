package pmi

import (
	"context"
	"sync"
)

// Shared lets the PMI server and the PMIx server of a node use one Member. It numbers the fences of both.
type Shared struct {
	member   *Member
	hasPMIx  bool
	firstUse func()
	// fences holds the number of completed fences. Taking it out is the turn to run the next one.
	fences chan uint64
}

// NewShared shares a member, which is nil for a step on one node. firstUse is called before the first fence.
func NewShared(member *Member, hasPMIx bool, firstUse func()) *Shared {
	s := &Shared{member: member, hasPMIx: hasPMIx, firstUse: sync.OnceFunc(firstUse), fences: make(chan uint64, 1)}
	s.fences <- 0
	return s
}

// Gather runs the next fence and returns the data of all nodes, joined in the order of nodes.
func (s *Shared) Gather(ctx context.Context, mine []byte) ([]byte, error) {
	s.firstUse()
	if s.member == nil {
		return mine, nil
	}
	select {
	case completed := <-s.fences:
		defer func() { s.fences <- completed + 1 }()
		return s.member.Gather(ctx, completed+1, mine)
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
// which the owner of the member reports.
func (s *Shared) Left(rank int) {
	if s.member != nil && !s.hasPMIx {
		s.member.Left(rank)
	}
}

// Abort implements Exchange.
func (s *Shared) Abort(f Failure) {
	if s.member != nil {
		s.member.Abort(f)
	}
}

// Relay is Member.Relay.
func (s *Shared) Relay(to int, data []byte) {
	if s.member != nil {
		s.member.Relay(to, data)
	}
}
