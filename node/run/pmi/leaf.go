package pmi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// Leaf is the exchange at every node but the first. It connects to the root, and again whenever the connection ends.
type Leaf struct {
	c       StarConfig
	address string
	wait    sync.WaitGroup
	ctx     context.Context
	cancel  context.CancelFunc

	mu      sync.Mutex
	closed  bool
	failed  bool
	link    *link
	last    *link // the one through which the root is told that this node has ended
	had     bool
	since   time.Time   // when the connection ended, or the contribution began to wait
	part    []byte      // the contribution that waits for its result, with its number; nil if none
	fence   uint64      // its number
	waiter  chan []byte // gets the result
	left    []int       // ranks that have left
	failure []byte      // what the root must learn
	gone    string      // why the root will take part in no further fence; empty if it may
	told    bool        // the root knows that this node has ended
	refused time.Time   // since when the root's address refuses connections; zero if it does not
}

// NewLeaf makes the exchange of a node that finds the root at the address (host:port). Nothing is started before Start.
func NewLeaf(c StarConfig, address string) (*Leaf, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	if c.Node == 0 {
		return nil, errors.New("the first node of a step is the root of its star")
	}
	f := &Leaf{c: c, address: address, since: time.Now()}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f, nil
}

// Start begins to connect.
func (f *Leaf) Start() { f.wait.Go(f.run) }

// Close returns when the root knows that this node has ended, and which of its tasks left; or has ended itself. Until then a
// connection is made as often as it takes, for Times.Lost: without that word the tasks of other nodes would wait at a barrier.
func (f *Leaf) Close() {
	f.mu.Lock()
	f.closed = true
	if f.link != nil {
		f.farewell(f.link)
	}
	f.mu.Unlock()
	bound := time.AfterFunc(f.c.Times.Lost, f.cancel)
	f.wait.Wait()
	bound.Stop()
	f.cancel()
}

// farewell ends what this node says; the root answers by ending the connection. f.mu is held.
func (f *Leaf) farewell(l *link) {
	f.last = l
	l.send(kindBye, nil)
	l.end()
}

// Exchange contributes this node's pairs.
func (f *Leaf) Exchange(ctx context.Context, fence uint64, mine []Pair) ([]Pair, error) {
	return exchangePairs(ctx, f, fence, mine)
}

// Gather implements Star.
func (f *Leaf) Gather(ctx context.Context, fence uint64, mine []byte) ([]byte, error) {
	if len(mine) > maxPart {
		return nil, fmt.Errorf("this node's MPI processes put more than %d MiB of addresses between two barriers", maxPart>>20)
	}
	waiter := make(chan []byte, 1)
	f.mu.Lock()
	f.part, f.fence, f.waiter = numbered(fence, mine), fence, waiter
	if f.link != nil {
		f.link.send(kindPart, f.part)
	} else {
		f.since = time.Now()
	}
	gone := f.gone
	f.mu.Unlock()
	if gone != "" {
		f.missRoot(gone)
	}
	select {
	case result := <-waiter:
		return result, nil
	case <-f.ctx.Done():
		return nil, ErrEnded
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for the other nodes at fence %d: %w", fence, ctx.Err())
	}
}

// Left tells the root that a task has left.
func (f *Leaf) Left(rank int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.left = append(f.left, rank)
	if f.link != nil {
		f.link.send(kindLeft, []byte(strconv.Itoa(rank)))
	}
}

// Abort tells the root that the step ends, and through it all nodes.
func (f *Leaf) Abort(failure Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed {
		return
	}
	f.failed, f.failure = true, encodeFailure(failure)
	if f.link != nil {
		f.link.send(kindFail, f.failure)
	}
}

// fail ends the step here, once.
func (f *Leaf) fail(failure Failure) {
	f.mu.Lock()
	first := !f.failed && !f.closed
	f.failed = true
	f.mu.Unlock()
	if first {
		f.c.End(failure)
	}
}

// run keeps a connection until the root has ended, or knows that the leaf has.
func (f *Leaf) run() {
	retry := wake.NewBackoff(f.c.Times.Retry, f.c.Times.RetryMax)
	for {
		l, err := f.connect()
		if err == nil {
			retry.Reset()
			stop := context.AfterFunc(f.ctx, func() { _ = l.conn.Close() }) // wakes the receiver
			f.wait.Go(l.sendAll)
			f.join(l)
			err = f.receive(l)
			f.leave(l, err)
			l.finish()
			stop()
		}
		f.lookRefused(err)
		if f.ctx.Err() != nil || f.over() {
			return
		}
		f.c.Log.Warn("no connection to the step's first node", "address", f.address, "error", err)
		f.lookLost(err)
		if !wake.Sleep(f.ctx, retry.NextBackOff()) {
			return
		}
	}
}

func (f *Leaf) over() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.told || f.gone != ""
}

// connect dials the root and proves who this is.
func (f *Leaf) connect() (*link, error) {
	ctx, cancel := context.WithTimeout(f.ctx, f.c.Times.Handshake)
	defer cancel()
	conn, err := (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext(ctx, "tcp", f.address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // wakes the handshake
	defer stop()
	l, err := greet(conn, f.c.Key, f.c.Node)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	if !stop() {
		return nil, errors.Join(ctx.Err(), conn.Close())
	}
	return l, nil
}

// join sends through a new link what the root may not know; it forgets nothing that comes twice.
func (f *Leaf) join(l *link) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.link, f.had = l, true
	if f.failure != nil {
		l.send(kindFail, f.failure)
	}
	if f.part != nil {
		l.send(kindPart, f.part)
	}
	if len(f.left) > 0 { // one is enough
		l.send(kindLeft, []byte(strconv.Itoa(f.left[0])))
	}
	if f.closed {
		f.farewell(l)
	}
}

// leave notes that a link has ended, and why. The root ends one in order only after it has read all that was said there.
func (f *Leaf) leave(l *link, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.link, f.since = nil, time.Now()
	f.told = f.told || f.last == l && errors.Is(err, io.EOF)
}

// lookRefused finds out that the root has ended without a word. It listens before any task is started, and nobody else gets
// its port until it has ended; what refuses connections for a moment is a firewall that is being changed.
func (f *Leaf) lookRefused(err error) {
	f.mu.Lock()
	switch {
	case !errors.Is(err, syscall.ECONNREFUSED):
		f.refused = time.Time{}
	case f.refused.IsZero():
		f.refused = time.Now()
	}
	ended := !f.refused.IsZero() && time.Since(f.refused) >= f.c.Times.Refused
	f.mu.Unlock()
	if ended {
		f.rootEnded(fmt.Sprintf("the tasks on node %s have ended, or a firewall is between the nodes (%s refuses connections),", f.c.Name(0), f.address))
	}
}

// lookLost ends the step if a fence has waited too long for a connection.
func (f *Leaf) lookLost(err error) {
	f.mu.Lock()
	bound := f.c.Times.Lost
	if !f.had {
		bound = f.c.Times.Absent
	}
	lost := f.part != nil && time.Since(f.since) >= bound
	f.mu.Unlock()
	if lost {
		f.fail(Failure{Rank: -1, Sentence: fmt.Sprintf(
			"node %s cannot reach node %s at %s to exchange MPI addresses, for %s now (%v): is a firewall between them, or has that node failed?",
			f.c.Name(f.c.Node), f.c.Name(0), f.address, bound, err)})
	}
}

// receive takes the root's frames.
func (f *Leaf) receive(l *link) error {
	for {
		k, payload, err := l.receive(maxStore + 8)
		if err != nil {
			return err
		}
		switch k {
		case kindResult:
			fence, pairs, err := unnumbered(payload)
			if err != nil {
				return err
			}
			f.deliver(fence, pairs)
		case kindFail:
			failure, err := decodeFailure(payload)
			if err != nil {
				return err
			}
			f.fail(failure)
		case kindBye:
			f.rootEnded("the tasks on node " + f.c.Name(0) + " have ended")
			return nil
		case kindRelay:
			from, data, err := cutNodeIndex(payload, f.c.Nodes)
			if err != nil {
				return err
			}
			f.c.deliverRelayed(from, data)
		case kindPart, kindLeft:
			return errors.New("the root sends what only nodes send")
		default:
			return fmt.Errorf("a frame of the unknown kind %d", k)
		}
	}
}

// deliver gives a result to who waits for it; one that came twice to nobody.
func (f *Leaf) deliver(fence uint64, pairs []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.part == nil || fence != f.fence {
		return
	}
	f.waiter <- pairs // it takes one
	f.part, f.waiter = nil, nil
}

// rootEnded notes why no fence will complete any more.
func (f *Leaf) rootEnded(why string) {
	f.mu.Lock()
	f.gone = why
	waits := f.part != nil
	f.mu.Unlock()
	if waits {
		f.missRoot(why)
	}
}

func (f *Leaf) missRoot(why string) {
	f.fail(Failure{Rank: -1, Sentence: why + " while tasks on other nodes wait for them at a barrier"})
}
