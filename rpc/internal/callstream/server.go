package callstream

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/budget"
)

// maxTimeoutMs keeps a timeout within a time.Duration; a longer one counts as none.
const maxTimeoutMs = 1 << 40

// Server serves the call streams of one procedure.
type Server struct {
	// Services runs each call, with its interceptors.
	Services *connect.Server
	// Procedure is the path of a unary procedure with small responses.
	Procedure string
	// Codec decodes requests.
	Codec connect.Codec
}

// Serve answers the calls of one stream, whose caller must have been authenticated. It returns once the request's body has
// ended, or was closed, and all calls that were read are answered.
func (s Server) Serve(w http.ResponseWriter, request *http.Request) {
	ctx, cancel := context.WithCancel(request.Context())
	defer cancel()
	stream := &serverStream{
		Server:  s,
		ctx:     ctx,
		results: newOutbox(),
		slots:   make(chan struct{}, maxCalls),
		cancels: map[uint64]context.CancelFunc{},
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		stream.readCalls(request.Body)
		stream.calls.Wait()
		stream.results.Close()
	})
	stream.writeResults(w)
	cancel()
	stream.results.Close()
	request.Body.Close()
	reader.Wait()
}

type serverStream struct {
	Server
	ctx     context.Context
	results *outbox
	calls   sync.WaitGroup
	slots   chan struct{}

	mu      sync.Mutex
	cancels map[uint64]context.CancelFunc
}

func (s *serverStream) writeResults(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	buffer := make([]byte, readBufferBytes)
	// The first flush sends the status, for which the client waits.
	for control.Flush() == nil {
		size, err := s.results.Read(buffer)
		if err != nil {
			return
		}
		if _, err := w.Write(buffer[:size]); err != nil {
			return
		}
	}
}

// readCalls starts calls until the body ends or a frame is malformed.
func (s *serverStream) readCalls(body io.Reader) {
	reader := bufio.NewReaderSize(body, readBufferBytes)
	var headers connect.Header
	for {
		frame, err := readFrame(reader, maxCallFrameBytes)
		if err != nil {
			return
		}
		id, kind := frame.takeNumber(), frame.takeNumber()
		if frame.err != nil || kind > kindCallWithHeaders {
			return
		}
		if kind == kindCancel {
			s.endCall(id)
			continue
		}
		timeoutMs := frame.takeNumber()
		if kind == kindCallWithHeaders {
			headers = takeHeaders(frame)
		}
		if frame.err != nil {
			return
		}
		info := &connect.CallInfo{Codec: connect.CodecNameProto}
		// Calls share the headers. Handlers only read them.
		*info.RequestHeader() = headers
		if !s.startCall(id, timeoutMs, info, frame.rest) {
			return
		}
	}
}

func takeHeaders(frame *frameParser) (headers connect.Header) {
	for left := frame.takeNumber(); left > 0 && frame.err == nil; left-- {
		headers.Add(frame.takeString(), frame.takeString())
	}
	return headers
}

// startCall returns false if a call with that id is running.
func (s *serverStream) startCall(id, timeoutMs uint64, info *connect.CallInfo, request []byte) bool {
	s.slots <- struct{}{}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cancels[id] != nil {
		return false
	}
	var ctx context.Context
	if timeoutMs == 0 || timeoutMs > maxTimeoutMs {
		ctx, s.cancels[id] = context.WithCancel(s.ctx)
	} else {
		ctx, s.cancels[id] = context.WithTimeout(s.ctx, time.Duration(timeoutMs)*time.Millisecond)
	}
	s.calls.Go(func() {
		GrowStack()
		ctx := budget.NewClaim(ctx, len(request))
		call := &serverCall{ctx: ctx, codec: s.Codec, request: request}
		err := s.Services.Call(ctx, s.Procedure, info, call)
		s.endCall(id)
		s.sendResult(id, info.ResponseHeader().Get(rpc.LeaderHeader), call.response, err)
		<-s.slots
	})
	return true
}

func (s *serverStream) endCall(id uint64) {
	s.mu.Lock()
	cancel := s.cancels[id]
	delete(s.cancels, id)
	s.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

func (s *serverStream) sendResult(id uint64, leader string, response []byte, err error) {
	var code connect.Code
	if err != nil {
		code = connect.CodeOf(err)
		detail := errdetail.Of(err)
		if detail == nil {
			detail = &apiv1.ErrorDetail{Sentence: errdetail.Sentence(err)}
		}
		response, _ = proto.Marshal(detail) // fails only for text that is not UTF-8; the code is sent regardless
	}
	head := make([]byte, 0, 64)
	head = protowire.AppendVarint(head, id)
	head = protowire.AppendVarint(head, uint64(code))
	head = protowire.AppendString(head, leader)
	s.results.awaitSpace()
	s.results.put(head, response)
}

// serverCall is the connect.ServerStream of one call.
type serverCall struct {
	ctx               context.Context
	codec             connect.Codec
	request, response []byte
	received          bool
}

func (c *serverCall) Receive(message any) error {
	if c.received {
		return io.EOF
	}
	c.received = true
	if err := c.codec.UnmarshalRead(c.ctx, bytes.NewBuffer(c.request), message); err != nil {
		return connect.Errorf(connect.CodeInvalidArgument, "unmarshal message: %s", err).WithCause(err)
	}
	return nil
}

func (c *serverCall) SendHeaders() error { return nil }

func (c *serverCall) Send(message any) error {
	var encoded bytes.Buffer
	err := c.codec.MarshalWrite(c.ctx, &encoded, message)
	c.response = encoded.Bytes()
	return err
}

// growthBytes makes the runtime choose a stack of 16 KiB, which a submission needs.
const growthBytes = 10 << 10

// GrowStack enlarges a new goroutine's stack in one step, while there are few frames to move. Growing it step by step in the
// depths of a handler takes about a tenth of a submission's CPU time.
//
//go:noinline
func GrowStack() {
	var frame [growthBytes]byte
	keepFrame(&frame)
}

//go:noinline
func keepFrame(*[growthBytes]byte) {}
