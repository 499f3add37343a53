package turnstile

import (
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// roundTarget is how long a batch of messages may take together with all other work. A heartbeat waits for about three rounds. It is
	// above the delay at which package admission slows other work down, so that this work cannot shrink the batches.
	roundTarget = 60 * time.Millisecond
	// minBatch and maxBatch bound the messages of a round.
	minBatch, maxBatch = 8, 4096
)

// batches lets messages in, as many in each round of Go's scheduler as keep the round short. The others wait without being runnable.
type batches struct {
	// turn guards the other fields, and serves its waiters in order.
	turn       chan struct{}
	size, left int
	refilled   time.Time
}

func (b *batches) pass() {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()
	if b.left == 0 {
		runtime.Gosched()
		b.refill(time.Now())
	}
	b.left--
}

func (b *batches) refill(now time.Time) {
	if now.Sub(b.refilled) < roundTarget {
		b.size = min(b.size+b.size/2, maxBatch)
	} else {
		b.size /= 2
	}
	b.size = max(b.size, minBatch)
	b.left, b.refilled = b.size, now
}

type listener struct {
	net.Listener
	batches *batches
}

// Listen returns a listener whose connections can be paced with PaceReads. Its server needs ConnContext.
func Listen(inner net.Listener) net.Listener {
	return listener{inner, &batches{turn: make(chan struct{}, 1)}}
}

func (l listener) Accept() (net.Conn, error) {
	inner, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &connection{Conn: inner, batches: l.batches}, nil
}

type connection struct {
	net.Conn
	batches *batches
	isPaced atomic.Bool
}

func (c *connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.isPaced.Load() {
		c.batches.pass()
	}
	return n, err
}

type connectionKey struct{}

// ConnContext is http.Server.ConnContext.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

// PaceReads makes what arrives on a request's connection from now on wait for its turn, before it has cost more than a read.
func PaceReads(ctx context.Context) {
	if c, ok := ctx.Value(connectionKey{}).(*connection); ok {
		c.isPaced.Store(true)
	}
}
