package callstream

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// OpenAfterCalls is after how many ordinary calls a stream is opened. A program that makes a few calls never pays for one.
	OpenAfterCalls = 16
	// idleCheckInterval ends a stream that had no call between two checks, which frees its slot at the controller.
	idleCheckInterval = 10 * time.Second
	// refusalPause is how long a server that has refused a stream is not asked again.
	refusalPause = time.Minute
)

// ErrNoStream means that the call was not sent, and that the caller should make an ordinary one.
var ErrNoStream = errors.New("no call stream is open")

// Result is the answer to a call.
type Result struct {
	// Message is the encoded response, if Err is nil.
	Message []byte
	// Leader is the address of the leader, if the server knows it.
	Leader string
	// Err is the server's error, the context's, or a connect error without a detail if the stream broke.
	Err error
}

// Client keeps a stream to one procedure of one server open while calls are frequent. It is safe for concurrent use.
type Client struct {
	// Transport must speak HTTP/2.
	Transport http.RoundTripper
	// URL is that of the procedure.
	URL string

	mu     sync.Mutex
	stream *clientStream // nil unless one is open or being opened
	// ordinaryCalls counts the calls that found no stream.
	ordinaryCalls int
	notBefore     time.Time
}

// clientStream is guarded by Client.mu.
type clientStream struct {
	calls  *outbox
	abort  context.CancelFunc
	ended  chan struct{}
	isOpen bool
	lastID uint64
	// headers are the names and values that were sent last.
	headers []string
	waiting map[uint64]chan Result
}

// Call sends an encoded request and waits for its result, or returns ErrNoStream at once.
func (c *Client) Call(ctx context.Context, headers *connect.Header, request []byte) Result {
	done := make(chan Result, 1)
	stream, id := c.send(ctx, headers, request, done)
	if stream == nil {
		return Result{Err: ErrNoStream}
	}
	select {
	case result := <-done:
		return result
	case <-ctx.Done():
		c.cancel(stream, id)
		return Result{Err: rpc.Local(ctx.Err())}
	}
}

func (c *Client) send(ctx context.Context, headers *connect.Header, request []byte, done chan Result) (*clientStream, uint64) {
	pairs, headerBytes := flattenHeaders(headers)
	if len(request) > maxMessageBytes || headerBytes > maxHeaderBytes {
		return nil, 0
	}
	var timeoutMs int64
	if deadline, ok := ctx.Deadline(); ok {
		timeoutMs = max(1, time.Until(deadline).Milliseconds())
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	stream := c.stream
	if stream == nil {
		c.openIfWorthwhile(headers.Get("Authorization"))
		return nil, 0
	}
	if !stream.isOpen || len(stream.waiting) >= maxCalls || stream.calls.isFull() {
		return nil, 0
	}
	kind := uint64(kindCall)
	if !slices.Equal(pairs, stream.headers) {
		kind = kindCallWithHeaders
		stream.headers = pairs
	}
	stream.lastID++
	head := make([]byte, 0, 32)
	head = protowire.AppendVarint(head, stream.lastID)
	head = protowire.AppendVarint(head, kind)
	head = protowire.AppendVarint(head, uint64(timeoutMs))
	if kind == kindCallWithHeaders {
		head = protowire.AppendVarint(head, uint64(len(pairs)/2))
		for _, text := range pairs {
			head = protowire.AppendString(head, text)
		}
	}
	stream.waiting[stream.lastID] = done
	stream.calls.put(head, request)
	return stream, stream.lastID
}

// flattenHeaders returns names and values in turn. Their order may differ between calls, which only sends them again.
func flattenHeaders(headers *connect.Header) (pairs []string, size int) {
	for name, values := range headers.All() {
		for _, value := range values {
			pairs = append(pairs, name, value)
			size += protowire.SizeBytes(len(name)) + protowire.SizeBytes(len(value))
		}
	}
	return pairs, size
}

func (c *Client) cancel(stream *clientStream, id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stream.waiting[id] != nil {
		delete(stream.waiting, id)
		stream.calls.put(protowire.AppendVarint(protowire.AppendVarint(nil, id), kindCancel), nil)
	}
}

// openIfWorthwhile opens a stream in the background, so that no call waits for it. The caller holds the lock.
func (c *Client) openIfWorthwhile(authorization string) {
	c.ordinaryCalls++
	if c.ordinaryCalls < OpenAfterCalls || authorization == "" || time.Now().Before(c.notBefore) {
		return
	}
	c.ordinaryCalls = 0
	ctx, abort := context.WithCancel(context.Background())
	stream := &clientStream{calls: newOutbox(), abort: abort, ended: make(chan struct{}), waiting: map[uint64]chan Result{}}
	c.stream = stream
	go func() { // ends when the stream is idle, or by Close
		defer close(stream.ended)
		var idleCheck sync.WaitGroup
		idleCheck.Go(func() { c.abortWhenIdle(ctx, stream) })
		c.failCalls(stream, c.receiveResults(ctx, stream, authorization))
		abort()
		idleCheck.Wait()
	}()
}

func (c *Client) abortWhenIdle(ctx context.Context, stream *clientStream) {
	// The transport does not look at the context while it waits for the request's body.
	defer stream.calls.Close()
	ticker := time.NewTicker(idleCheckInterval)
	defer ticker.Stop()
	var checkedID uint64
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		c.mu.Lock()
		if stream.lastID == checkedID && len(stream.waiting) == 0 {
			c.detach(stream)
			stream.abort()
		}
		checkedID = stream.lastID
		c.mu.Unlock()
	}
}

// detach keeps further calls off a stream. The caller holds the lock.
func (c *Client) detach(stream *clientStream) {
	if c.stream == stream {
		c.stream = nil
	}
}

// receiveResults opens the stream and delivers results until it ends, and returns why it has.
func (c *Client) receiveResults(ctx context.Context, stream *clientStream, authorization string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.URL+PathSuffix, stream.calls)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", authorization)
	response, err := c.Transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	isAccepted := response.StatusCode == http.StatusOK && response.ProtoMajor >= 2
	c.mu.Lock()
	stream.isOpen = isAccepted
	if !isAccepted {
		c.notBefore = time.Now().Add(refusalPause)
	}
	c.mu.Unlock()
	if !isAccepted {
		return ErrNoStream
	}
	reader := bufio.NewReaderSize(response.Body, readBufferBytes)
	for {
		id, result, err := readResult(reader)
		if err != nil {
			// At once, because closing the body waits for the transport.
			c.failCalls(stream, err)
			return err
		}
		c.mu.Lock()
		if done := stream.waiting[id]; done != nil {
			delete(stream.waiting, id)
			done <- result
		}
		c.mu.Unlock()
	}
}

func readResult(reader *bufio.Reader) (id uint64, result Result, err error) {
	frame, err := readFrame(reader, rpc.MaxResponseBytes)
	if err != nil {
		return 0, result, err
	}
	id = frame.takeNumber()
	code := connect.Code(frame.takeNumber())
	result.Leader = frame.takeString()
	if code == 0 {
		result.Message = frame.rest
		return id, result, frame.err
	}
	detail := &apiv1.ErrorDetail{}
	if err := proto.Unmarshal(frame.rest, detail); err != nil {
		return 0, result, errMalformedFrame
	}
	result.Err = connect.NewError(code, detail.Sentence)
	if detail.Reason != "" {
		result.Err = rpc.WithDetail(code, detail)
	}
	return id, result, frame.err
}

// failCalls ends the calls that wait on a stream. Each may or may not have been executed, so the error does not wrap its
// cause: a caller must not take it for one that proves that nothing was sent.
func (c *Client) failCalls(stream *clientStream, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.detach(stream)
	stream.calls.Close()
	if errors.Is(cause, io.EOF) {
		cause = errors.New("the server closed it")
	}
	for id, done := range stream.waiting {
		delete(stream.waiting, id)
		done <- Result{Err: connect.NewError(connect.CodeUnavailable, fmt.Sprintf("the call stream ended before the answer: %v", cause))}
	}
}

// Close ends the stream. Calls in flight go on, and the server then ends it.
func (c *Client) Close() {
	c.mu.Lock()
	stream := c.stream
	c.stream = nil
	isIdle := stream != nil && len(stream.waiting) == 0
	c.mu.Unlock()
	if stream == nil {
		return
	}
	stream.calls.Close()
	if isIdle {
		stream.abort()
		<-stream.ended
	}
}
