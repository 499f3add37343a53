package pmi

import (
	"context"
	"sync"
	"time"
)

// lastWordTime bounds the one attempt to tell the root about a failed task, on a node that never used MPI. The root answers only once its
// own tasks have started. It must not be long, because a failed step behind a firewall waits for it.
const lastWordTime = 10 * time.Second

// LazyLeaf is a Leaf that connects at its first use, so that a step without MPI makes no connection.
type LazyLeaf struct {
	connect func(Times) (*Leaf, error)
	times   Times

	mu sync.Mutex
	// leaf is nil before the first use.
	leaf *Leaf
	// left are the ranks that have left before the first use.
	left       []int
	taskFailed bool
	closed     bool
}

// NewLazyLeaf returns a leaf that calls connect, with times or shorter ones, when it is first needed.
func NewLazyLeaf(times Times, connect func(Times) (*Leaf, error)) *LazyLeaf {
	return &LazyLeaf{connect: connect, times: times}
}

func (z *LazyLeaf) use(times Times) (*Leaf, error) {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.leaf != nil {
		return z.leaf, nil
	}
	if z.closed {
		return nil, ErrEnded
	}
	leaf, err := z.connect(times)
	if err != nil {
		return nil, err
	}
	for _, rank := range z.left {
		leaf.Left(rank)
	}
	leaf.Start()
	z.leaf = leaf
	return leaf, nil
}

// Start does nothing: the first use connects.
func (z *LazyLeaf) Start() {}

// Gather implements Star.
func (z *LazyLeaf) Gather(ctx context.Context, fence uint64, mine []byte) ([]byte, error) {
	leaf, err := z.use(z.times)
	if err != nil {
		return nil, err
	}
	return leaf.Gather(ctx, fence, mine)
}

// Exchange implements Exchange.
func (z *LazyLeaf) Exchange(ctx context.Context, fence uint64, mine []Pair) ([]Pair, error) {
	return exchangePairs(ctx, z, fence, mine)
}

// Relay implements Star.
func (z *LazyLeaf) Relay(to int, data []byte) {
	if leaf, err := z.use(z.times); err == nil {
		leaf.Relay(to, data)
	}
}

// Abort implements Exchange. Without a connection the other nodes learn of the failure from the controllers.
func (z *LazyLeaf) Abort(f Failure) {
	if leaf, err := z.use(z.times); err == nil {
		leaf.Abort(f)
	}
}

// Left implements Exchange. It does not count as a use.
func (z *LazyLeaf) Left(rank int) {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.leaf != nil {
		z.leaf.Left(rank)
		return
	}
	z.left = append(z.left, rank)
}

// NoteFailedTask makes Close tell the root even if the leaf was never used: the task may have died before MPI_Init.
func (z *LazyLeaf) NoteFailedTask() {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.taskFailed = true
}

// Close implements Star.
func (z *LazyLeaf) Close() {
	z.mu.Lock()
	taskFailed := z.taskFailed
	z.mu.Unlock()
	if taskFailed {
		brief := z.times
		brief.Lost, brief.Refused = lastWordTime, 0
		_, _ = z.use(brief) // without an address there is no root to tell
	}
	z.mu.Lock()
	z.closed = true
	leaf := z.leaf
	z.mu.Unlock()
	if leaf != nil {
		leaf.Close()
	}
}
