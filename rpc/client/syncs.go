package client

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// streamAgain is for how long Syncs are calls after a controller had no stream for them: about the length of a controller upgrade.
const streamAgain = 10 * time.Minute

// breakSpreadPerNode lets the agents whose streams broke come back at 500 a second or less.
const breakSpreadPerNode = 2 * time.Millisecond

// syncLine is the stream on which an agent's Syncs follow one another. It carries one at a time, whose sender holds mu.
type syncLine struct {
	mu      sync.Mutex
	address string
	stream  nodev1connect.AgentServiceSyncsClientStream
	// end ends the stream; nil while there is none.
	end context.CancelFunc
	// answers has what the stream's reader receives. It is closed after an error, which is then in failure.
	answers   chan *nodev1.SyncResponse
	failure   error
	notBefore time.Time
	// clusterNodes is from the last peer book, and belongs to the reader.
	clusterNodes uint32
	// wakeups never changes.
	wakeups wake.Signal
}

// Wakeups receives when the controller that has let an agent rest (SyncResponse.rest_ms) asks for its next Sync, or is gone.
func (c *Client) Wakeups() <-chan struct{} { return c.line.wakeups }

// Sync sends an agent's Sync to one controller (host:port), and means the same as Agents(address).Sync. Those that may be held go over a stream that stays
// open, which costs both sides less. One that overtakes another is a call of its own, and so are those to a controller that is too old for streams.
func (c *Client) Sync(ctx context.Context, address string, request *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	if request.GetHoldMs() > 0 && c.balance.scheme == "https" && c.line.mu.TryLock() {
		response, err := c.line.exchange(ctx, c.balance, address, request)
		c.line.mu.Unlock()
		if !errors.Is(err, errNoLine) {
			return response, err
		}
	}
	return c.Agents(address).Sync(ctx, request)
}

// errNoLine says that a call may do what the stream did not. It does no harm if the Sync arrived: they are numbered.
var errNoLine = errors.New("no stream for Syncs")

func (l *syncLine) exchange(ctx context.Context, b *balancer, address string, request *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	if l.address != address {
		l.close()
	}
	used := l.end != nil
	if !used && (time.Now().Before(l.notBefore) || l.open(b, address) != nil) {
		return nil, errNoLine
	}
	defer context.AfterFunc(ctx, l.end)()
	err := l.stream.Send(&nodev1.SyncsRequest{Sync: request})
	if err == nil || errors.Is(err, io.EOF) { // Receive says why a stream has ended.
		if response, ok := <-l.answers; ok {
			return response, nil
		}
		err = l.failure
	}
	l.close()
	switch {
	case ctx.Err() != nil:
		return nil, errNoLine // The call fails at once, as calls do whose time is over.
	case connect.CodeOf(err) == connect.CodeUnimplemented:
		l.notBefore = time.Now().Add(streamAgain)
		return nil, errNoLine
	case used && errdetail.Of(err) == nil: // It may have broken long ago.
		return nil, errNoLine
	}
	return nil, err
}

func (l *syncLine) open(b *balancer, address string) error {
	life, end := context.WithCancel(context.Background())
	wire := newWire(wholeMessages{b.transport}, b.scheme+"://"+address)
	stream, err := nodev1connect.NewAgentServiceClient(connect.NewClient(wire)).Syncs(life)
	if err != nil {
		end()
		return err
	}
	l.address, l.stream, l.end, l.answers = address, stream, end, make(chan *nodev1.SyncResponse)
	go l.read(life)
	return nil
}

// read receives until the stream ends. It also runs between Syncs, when the controller may wake the agent.
func (l *syncLine) read(life context.Context) {
	defer close(l.answers)
	isResting := false
	for {
		message, err := l.stream.Receive()
		if err != nil {
			if isResting {
				l.wakeAfterBreak(life)
			}
			l.failure = err
			return
		}
		if message.GetWake() {
			if isResting {
				l.wake(life)
			}
			continue
		}
		if book := message.GetSync().GetPeerBook(); book != nil {
			l.clusterNodes = book.GetNodes()
		}
		isResting = message.GetSync().GetRestMs() > 0
		select {
		case l.answers <- message.GetSync():
		case <-life.Done():
		}
	}
}

func (l *syncLine) wake(life context.Context) {
	if life.Err() != nil {
		return
	}
	l.wakeups.Notify()
}

// wakeAfterBreak spreads the agents of a controller that has stopped. If all came at once, they would delay the election.
func (l *syncLine) wakeAfterBreak(life context.Context) {
	time.AfterFunc(rand.N(time.Duration(l.clusterNodes)*breakSpreadPerNode+1), func() { l.wake(life) })
}

func (l *syncLine) close() {
	if l.end != nil {
		l.end()
		for range l.answers { // until the reader has returned
		}
		_ = l.stream.Close() // Nothing is expected of it any more.
		l.end = nil
	}
}

// wholeMessages sends each message of a stream together with its prefix. Left alone these are two packets, each of which wakes the controller.
type wholeMessages struct{ http.RoundTripper }

func (w wholeMessages) RoundTrip(request *http.Request) (*http.Response, error) {
	body := request.Body
	context.AfterFunc(request.Context(), func() { body.Close() }) // The transport does not look at the context while it waits for the next message.
	request = request.WithContext(request.Context())
	request.Body = &messageReader{ReadCloser: body}
	return w.RoundTripper.RoundTrip(request)
}

// prefixBytes are before each message of a Connect stream: one of flags, and its length in four, big-endian.
const prefixBytes = 5

// messageReader reads up to the end of a message, or as much of it as fits.
type messageReader struct {
	io.ReadCloser
	left int // of the present message
}

func (r *messageReader) Read(p []byte) (n int, err error) {
	if r.left == 0 {
		if n, err = io.ReadAtLeast(r.ReadCloser, p[:min(len(p), prefixBytes)], prefixBytes); err != nil {
			return n, err
		}
		r.left = int(binary.BigEndian.Uint32(p[1:]))
	}
	more, err := io.ReadFull(r.ReadCloser, p[n:min(len(p), n+r.left)])
	r.left -= more
	return n + more, err
}

// standbyPingAfter is pingAfter for an agent's Syncs. Its connection to a standby controller is idle, and 10,000 of those would
// otherwise cost the controllers 2,000 pings a second.
const standbyPingAfter = time.Minute

// standbyIdleTimeout is idleTimeout for that connection: above the pause between an agent's probes, and below the controller's timeout.
const standbyIdleTimeout = 170 * time.Second

// OpenForSyncs is OpenDirect for the connections that a node agent keeps open to its controllers. They are seldom pinged. Instead
// the kernel closes one whose data is not acknowledged within the time that a ping would take to fail.
func OpenForSyncs(direct Direct) *Client {
	if direct.Dial == nil {
		direct.Dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod, Control: setUserTimeout}).DialContext
	}
	c := OpenDirect(direct)
	c.controllers.IdleConnTimeout = standbyIdleTimeout
	if c.controllers.HTTP2 != nil {
		c.controllers.HTTP2.SendPingTimeout = standbyPingAfter
	}
	return c
}

func setUserTimeout(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		// Where the option is missing, as in some sandboxes, the pings still end the connection.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int((pingAfter + pingTimeout).Milliseconds()))
	})
}
