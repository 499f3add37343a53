package callstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const procedure = "/test.Service/Echo"

// rig serves a procedure that answers with the request's text and its Authorization header. "hang" waits for its cancellation.
type rig struct {
	t                  *testing.T
	server             Server
	web                *httptest.Server
	client             *Client
	streams            atomic.Int32
	hanging, cancelled chan struct{}
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, hanging: make(chan struct{}, 1), cancelled: make(chan struct{}, 1)}
	services := connect.NewServer()
	services.SetUnknownHandler(r.echo)
	r.server = Server{Services: services, Procedure: procedure, Codec: rpc.BoundedBinaryCodec()}
	r.web = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		r.streams.Add(1)
		if request.URL.Path != procedure+PathSuffix {
			http.NotFound(w, request)
			return
		}
		r.server.Serve(w, request)
	}))
	r.web.EnableHTTP2 = true
	r.web.StartTLS()
	r.client = &Client{Transport: r.web.Client().Transport, URL: r.web.URL + procedure}
	t.Cleanup(func() {
		r.client.Close()
		r.web.Close()
	})
	return r
}

func (r *rig) echo(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
	var request wrapperspb.StringValue
	if err := stream.Receive(&request); err != nil {
		return err
	}
	switch request.Value {
	case "hang":
		r.hanging <- struct{}{}
		<-ctx.Done()
		r.cancelled <- struct{}{}
		return ctx.Err()
	case "refuse":
		return rpc.Refuse(connect.CodePermissionDenied, "NOT_YOURS", "job 7", "job 7 is not yours")
	}
	info, _ := connect.CallInfoForServerContext(ctx)
	return stream.Send(wrapperspb.String(request.Value + " " + info.RequestHeader().Get("Authorization")))
}

func (r *rig) call(ctx context.Context, token, text string) (string, error) {
	var headers connect.Header
	headers.Set("Authorization", token)
	request, _ := proto.Marshal(wrapperspb.String(text))
	result := r.client.Call(ctx, &headers, request)
	var response wrapperspb.StringValue
	if result.Err != nil {
		return "", result.Err
	}
	err := proto.Unmarshal(result.Message, &response)
	return response.Value, err
}

func (r *rig) awaitStream() {
	for {
		if _, err := r.call(r.t.Context(), "opener", "hello"); err == nil {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

func (r *rig) startHangingCall(ctx context.Context) <-chan error {
	ended := make(chan error, 1)
	go func() {
		_, err := r.call(ctx, "alice", "hang")
		ended <- err
	}()
	<-r.hanging
	return ended
}

func TestEachCallHasItsOwnHeadersAndResultAndNoneWaitsForAnother(t *testing.T) {
	r := newRig(t)
	r.awaitStream()
	ctx, cancel := context.WithCancel(t.Context())
	ended := r.startHangingCall(ctx)
	var callers sync.WaitGroup
	for caller := range 50 {
		callers.Go(func() {
			for i := range 20 {
				token, text := fmt.Sprint("user", caller%3), fmt.Sprint(caller, "/", i)
				if got, err := r.call(t.Context(), token, text); err != nil || got != text+" "+token {
					t.Errorf("%s of %s: got %q, %v", text, token, got, err)
				}
			}
		})
	}
	callers.Wait()
	_, err := r.call(t.Context(), "alice", "refuse")
	if connect.CodeOf(err) != connect.CodePermissionDenied || errdetail.Of(err).GetSubject() != "job 7" {
		t.Errorf("a refusal arrived as %v", err)
	}

	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the cancelled call returned %v", err)
	}
	<-r.cancelled
	if streams := r.streams.Load(); streams != 1 {
		t.Errorf("the calls took %d HTTP requests", streams)
	}
}

func TestABrokenStreamEndsItsCallsAndAnotherIsOpened(t *testing.T) {
	r := newRig(t)
	r.awaitStream()
	ended := r.startHangingCall(t.Context())
	r.web.CloseClientConnections()
	if err := <-ended; connect.CodeOf(err) != connect.CodeUnavailable || errors.Is(err, ErrNoStream) || errdetail.Of(err) != nil {
		t.Errorf("want an error that leaves the outcome open, got %v", err)
	}
	<-r.cancelled
	r.awaitStream()
}

func TestAServerWithoutStreamsIsAskedOnce(t *testing.T) {
	r := newRig(t)
	r.client.URL = r.web.URL + "/older.Service/Echo"
	for calls := 0; calls < 10*OpenAfterCalls || r.streams.Load() == 0; calls++ {
		if _, err := r.call(t.Context(), "alice", "hello"); !errors.Is(err, ErrNoStream) {
			t.Fatalf("got %v", err)
		}
		time.Sleep(time.Millisecond)
	}
	if streams := r.streams.Load(); streams != 1 {
		t.Errorf("the server was asked %d times", streams)
	}
}

func TestAMalformedFrameEndsTheStreamWithoutACall(t *testing.T) {
	r := newRig(t)
	for name, body := range map[string][]byte{
		"too long":        {0xff, 0xff, 0xff, 0xff, 0x0f},
		"cut off":         {9, 1, kindCall},
		"empty":           {0},
		"unknown kind":    {3, 1, 9, 0},
		"missing headers": {8, 1, kindCallWithHeaders, 0, 0xff, 0xff, 0xff, 0xff, 0x0f},
	} {
		response := httptest.NewRecorder()
		validCall := []byte{3, 2, kindCall, 0}
		r.server.Serve(response, httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(append(body, validCall...))))
		if response.Body.Len() > 0 {
			t.Errorf("%s: got the result %q", name, response.Body)
		}
	}
}
