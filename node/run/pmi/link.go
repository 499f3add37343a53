package pmi

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

const (
	// MinKey is the shortest key of a step in bytes, too long to be guessed.
	MinKey = 16
	// maxQueue bounds the frames from send that wait for one node; a connection that has more is given up.
	maxQueue = 64
	// maxOffered is the size of waiting frames from offer above which further ones are dropped. One link carries the direct
	// modex requests of a whole subtree, and this is room for about 50,000. frameOverhead is what each costs beside its payload.
	maxOffered    = 4 << 20
	frameOverhead = 64
	// fenceNumberSize is the size of the number before the data of a fence.
	fenceNumberSize = 8
	// flushTime bounds the sending of what waits when a connection is to end.
	flushTime = time.Second
	// nonceSize is the size of the random numbers with which a connection begins.
	nonceSize = 32

	magic = "MUSTPMI1"
)

// keepAlive finds out within about 40 s that the other side's machine is gone.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 6}

// kind is what a frame says. Supervisors of 0.12.0 know the kinds up to 6, and a star needs no others.
type kind byte

const (
	kindPart      kind = 1 // up: fence number, the data of the subtree
	kindResult    kind = 2 // down: fence number, the data of all nodes
	kindLeft      kind = 3 // up: rank of a task of the child, as text
	kindFail      kind = 4 // both: rank, code, sentence
	kindBye       kind = 5 // both: nothing follows, and the node has ended
	kindRelay     kind = 6 // both: index of the node with which the child corresponds, data; only in steps with PMIx
	kindRouted    kind = 7 // both: index of the sender, index of the receiver, data; only in steps with PMIx
	kindLeftBelow kind = 8 // up: index of a node below the child, and a rank or allTasks, as text
)

// keyed returns the code of the parts with a key. Each is preceded by its length, so that no two lists of parts agree.
func keyed(key []byte, parts ...[]byte) []byte {
	h := hmac.New(sha256.New, key)
	for _, part := range parts {
		_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part)))) // a hash takes everything
		_, _ = h.Write(part)
	}
	return h.Sum(nil)
}

// frame is one message on a link. Its payload is never changed, so all links share one copy of a result.
type frame struct {
	kind    kind
	payload []byte
}

// code is keyed(key, number, kind and payload), without a copy of the payload.
func (f frame) code(key []byte, number uint64) []byte {
	head := binary.BigEndian.AppendUint64(nil, 8)
	head = binary.BigEndian.AppendUint64(head, number)
	head = binary.BigEndian.AppendUint64(head, uint64(1+len(f.payload)))
	h := hmac.New(sha256.New, key)
	_, _ = h.Write(append(head, byte(f.kind))) // a hash takes everything
	_, _ = h.Write(f.payload)
	return h.Sum(nil)
}

// link is a connection between a parent and a child that have proved to each other that they know the key. Frames are
//
//	length (4 bytes, of the rest) | code (32) | kind (1) | payload
//
// where the code is over direction, number, kind and payload. One goroutine sends, one receives. A nil link drops what it is
// given to send.
type link struct {
	conn             net.Conn
	sendKey, recvKey []byte
	received         uint64
	// hasFailed is set by the sender before it ends.
	hasFailed bool

	mu      sync.Mutex
	changed sync.Cond // wakes the sender
	queue   []frame
	// sends and offered are the number of frames from send in the queue, and the size of the others.
	sends, offered  int
	closed, saidBye bool
	sent            chan struct{} // closed when the sender has ended
}

// newLink derives the keys of both directions from the step's and both nonces. The hashed words are part of the protocol, in
// which a parent is the "root" and a child the "leaf".
func newLink(conn net.Conn, key, parentNonce, childNonce, index []byte, isParent bool) *link {
	session := keyed(key, []byte("session"), parentNonce, childNonce, index)
	l := &link{
		conn: conn, sendKey: keyed(session, []byte("to leaf")), recvKey: keyed(session, []byte("to root")), sent: make(chan struct{}),
	}
	l.changed.L = &l.mu
	if !isParent {
		l.sendKey, l.recvKey = l.recvKey, l.sendKey
	}
	return l
}

// welcome is the parent's side of the handshake:
//
//	parent: magic, nonce    child: node index (4), nonce, code    parent: code
//
// It returns the node's index. The caller has set a deadline.
func welcome(conn net.Conn, key []byte, isChild func(node int) bool) (int, *link, error) {
	mine := make([]byte, nonceSize)
	_, _ = rand.Read(mine) // never fails
	if _, err := conn.Write(append([]byte(magic), mine...)); err != nil {
		return 0, nil, err
	}
	hello := make([]byte, 4+nonceSize+sha256.Size)
	if _, err := io.ReadFull(conn, hello); err != nil {
		return 0, nil, err
	}
	index, theirs, code := hello[:4], hello[4:4+nonceSize], hello[4+nonceSize:]
	if !hmac.Equal(code, keyed(key, []byte("leaf"), mine, theirs, index)) {
		return 0, nil, errors.New("the other side does not know the step's key")
	}
	n := binary.BigEndian.Uint32(index)
	if !isChild(int(n)) {
		return 0, nil, fmt.Errorf("node %d of the step is no child of this one", n)
	}
	if _, err := conn.Write(keyed(key, []byte("root"), mine, theirs, index)); err != nil {
		return 0, nil, err
	}
	return int(n), newLink(conn, key, mine, theirs, index, true), nil
}

// greet is the child's side of the handshake. The caller has set a deadline.
func greet(conn net.Conn, key []byte, index int) (*link, error) {
	hello := make([]byte, len(magic)+nonceSize)
	if _, err := io.ReadFull(conn, hello); err != nil {
		return nil, err
	}
	if string(hello[:len(magic)]) != magic {
		return nil, errors.New("there is no process manager of a step at the other side")
	}
	theirs, mine := hello[len(magic):], make([]byte, nonceSize)
	_, _ = rand.Read(mine) // never fails
	number := binary.BigEndian.AppendUint32(nil, uint32(index))
	answer := append(append(bytes.Clone(number), mine...), keyed(key, []byte("leaf"), theirs, mine, number)...)
	if _, err := conn.Write(answer); err != nil {
		return nil, err
	}
	code := make([]byte, sha256.Size)
	if _, err := io.ReadFull(conn, code); err != nil {
		return nil, fmt.Errorf("the other side did not accept this node: %w", err)
	}
	if !hmac.Equal(code, keyed(key, []byte("root"), theirs, mine, number)) {
		return nil, errors.New("the other side does not know the step's key")
	}
	return newLink(conn, key, theirs, mine, number, false), nil
}

// send queues a frame, unless the connection has ended. It gives the connection up if too many frames wait.
func (l *link) send(k kind, payload []byte) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sends >= maxQueue && !l.closed {
		l.abandon()
		return
	}
	l.sends++
	l.enqueue(frame{k, payload})
}

// offer queues a frame that may be lost. Such frames have their own bound, so they never cost a fence its connection.
func (l *link) offer(k kind, payload []byte) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.offered < maxOffered {
		l.offered += frameOverhead + len(payload)
		l.enqueue(frame{k, payload})
	}
}

// sendBye queues the last frame. The other side answers by ending the connection.
func (l *link) sendBye() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.enqueue(frame{kind: kindBye})
		l.closed, l.saidBye = true, true
	}
}

// wasByeHeard reports whether a finished link has ended in order after sendBye: the other side closes a link only when it has
// read all of it. err is that of receive. A reset looks the same there if the sender met it first.
func (l *link) wasByeHeard(err error) bool {
	return l.saidBye && !l.hasFailed && errors.Is(err, io.EOF)
}

// enqueue drops the frame if the link is closed. l.mu is held.
func (l *link) enqueue(f frame) {
	if !l.closed {
		l.queue = append(l.queue, f)
		l.changed.Signal()
	}
}

// dequeue waits for frames and takes them all. It returns nil when none will follow.
func (l *link) dequeue() []frame {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.queue) == 0 && !l.closed {
		l.changed.Wait()
	}
	frames := l.queue
	l.queue, l.sends, l.offered = nil, 0, 0
	return frames
}

// sendAll sends what is queued until the last frame or an error, and then that nothing follows. It is to run in a goroutine
// of its own.
func (l *link) sendAll() {
	defer close(l.sent)
	number := uint64(0)
	for frames := l.dequeue(); frames != nil; frames = l.dequeue() {
		var buffers net.Buffers
		for _, f := range frames {
			head := binary.BigEndian.AppendUint32(nil, uint32(sha256.Size+1+len(f.payload)))
			head = append(head, f.code(l.sendKey, number)...)
			buffers = append(buffers, append(head, byte(f.kind)), f.payload)
			number++
		}
		if _, err := buffers.WriteTo(l.conn); err != nil {
			l.hasFailed = true
			l.abandon()
			return
		}
	}
	if tcp, ok := l.conn.(*net.TCPConn); ok {
		_ = tcp.CloseWrite() // one that has ended is closed next
	}
}

// abandon ends the connection at once. Its receiver finds out.
func (l *link) abandon() { _ = l.conn.Close() }

// finish lets what waits be sent, for a bounded time, and then ends the connection.
func (l *link) finish() {
	_ = l.conn.SetWriteDeadline(time.Now().Add(flushTime)) // one that has ended needs none
	l.mu.Lock()
	l.closed = true
	l.changed.Signal()
	l.mu.Unlock()
	<-l.sent
	l.abandon()
}

// receive waits for a frame of at most max bytes.
func (l *link) receive(max int) (kind, []byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(l.conn, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n < sha256.Size+1 || uint64(n) > uint64(max)+sha256.Size+1 {
		return 0, nil, fmt.Errorf("a frame of %d bytes", n)
	}
	var b bytes.Buffer // grows with what comes, not with what is announced
	if _, err := io.CopyN(&b, l.conn, int64(n)); err != nil {
		return 0, nil, err
	}
	code, body := b.Bytes()[:sha256.Size], b.Bytes()[sha256.Size:]
	f := frame{kind(body[0]), body[1:]}
	if !hmac.Equal(code, f.code(l.recvKey, l.received)) {
		return 0, nil, errors.New("a frame was modified in transit")
	}
	l.received++
	return f.kind, f.payload, nil
}

// beginNumbered returns a fence's number with room for its data, and unnumbered takes the number off.
func beginNumbered(fence uint64, room int) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 0, fenceNumberSize+room), fence)
}

func unnumbered(payload []byte) (fence uint64, data []byte, err error) {
	if len(payload) < fenceNumberSize {
		return 0, nil, fmt.Errorf("a frame of %d bytes has no fence", len(payload))
	}
	return binary.BigEndian.Uint64(payload), payload[fenceNumberSize:], nil
}

// maxSentence bounds the sentence of a failure in bytes.
const maxSentence = 1000

func encodeFailure(f Failure) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(int32(f.Rank)))
	b = binary.BigEndian.AppendUint32(b, uint32(f.Code))
	return append(b, f.Sentence[:min(len(f.Sentence), maxSentence)]...)
}

func decodeFailure(payload []byte) (Failure, error) {
	if len(payload) < 8 || len(payload) > 8+maxSentence {
		return Failure{}, fmt.Errorf("a failure of %d bytes", len(payload))
	}
	return Failure{
		Rank: int(int32(binary.BigEndian.Uint32(payload))), Code: int(binary.BigEndian.Uint32(payload[4:]) & 0xff),
		Sentence: string(payload[8:]), Remote: true,
	}, nil
}
