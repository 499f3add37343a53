package agentsocket_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const submit = apiv1connect.JobServiceSubmitJobsProcedure

// serve runs a handler behind Go's HTTP server, as the agent does, and counts its connections.
func serve(t *testing.T, handler http.HandlerFunc) (*agentsocket.Client, *atomic.Int32) {
	t.Helper()
	client := &agentsocket.Client{Path: filepath.Join(t.TempDir(), "s")}
	listener, err := net.Listen("unix", client.Path)
	if err != nil {
		t.Fatal(err)
	}
	connections := new(atomic.Int32)
	server := &http.Server{Handler: handler, ConnContext: func(ctx context.Context, _ net.Conn) context.Context {
		connections.Add(1)
		return ctx
	}}
	go server.Serve(listener)
	t.Cleanup(func() {
		client.CloseIdle()
		server.Close()
	})
	return client, connections
}

func TestMessagesOfAnySizeArriveWhole(t *testing.T) {
	for _, withLength := range []bool{true, false} {
		client, connections := serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			w.Header().Set(rpc.LeaderHeader, "c2:1")
			w.Header().Set(agentsocket.ClusterHeader, "alpha")
			if withLength {
				w.Header().Set("Content-Length", strconv.Itoa(len(body)))
			}
			for piece := range bytes.SplitAfterSeq(body, []byte("\n")) {
				w.Write(piece)
			}
		})
		repeats := []int{0, 1, 400, 401, 100_000}
		for _, n := range repeats {
			message := bytes.Repeat([]byte("0\r\n\r\n\x00\xff..."), n)
			response, err := client.Call(t.Context(), submit, message)
			if err != nil || !bytes.Equal(response.Message, message) || response.Leader != "c2:1" || response.Cluster != "alpha" {
				t.Fatalf("%d bytes came back as %d from %q of %q: %v", len(message), len(response.Message), response.Leader, response.Cluster, err)
			}
		}
		if int(connections.Load()) == len(repeats) {
			t.Error("no connection was used twice")
		}
	}
}

func TestOutcomeOfAForwardedCall(t *testing.T) {
	refuse := func(code connect.Code, reason string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			connecthttp.NewErrorWriter().Write(w, r, rpc.Refuse(code, reason, "job 7", "why"))
		}
	}
	truncate := func(length string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			if length != "" {
				w.Header().Set("Content-Length", length)
			}
			w.Write(make([]byte, 10_000))
			http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
	}
	for name, test := range map[string]struct {
		handler http.HandlerFunc
		want    agentsocket.Outcome
	}{
		"a refusal":          {refuse(connect.CodeNotFound, "JOB_UNKNOWN"), agentsocket.Answered},
		"an older agent":     {http.NotFound, agentsocket.NotSent},
		"a busy agent":       {refuse(connect.CodeUnavailable, agentsocket.ReasonNotForwarded), agentsocket.NotSent},
		"no quorum":          {refuse(connect.CodeUnavailable, rpc.ReasonNoQuorum), agentsocket.NotSent},
		"an expired token":   {refuse(connect.CodeUnauthenticated, rpc.ReasonTokenExpired), agentsocket.NotSent},
		"a lost leader":      {refuse(connect.CodeUnavailable, rpc.ReasonOutcomeUnknown), agentsocket.Unknown},
		"a crash":            {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, agentsocket.Unknown},
		"silence":            {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, agentsocket.Unknown},
		"a truncated body":   {truncate("20000"), agentsocket.Unknown},
		"a truncated stream": {truncate(""), agentsocket.Unknown},
	} {
		client, _ := serve(t, test.handler)
		_, outcome, err := client.Forward(t.Context(), submit, nil)
		if outcome != test.want || err == nil {
			t.Errorf("%s: outcome %d, want %d: %v", name, outcome, test.want, err)
		}
		if outcome == agentsocket.Answered && (errdetail.Of(err).GetSubject() != "job 7" || connect.CodeOf(err) != connect.CodeNotFound) {
			t.Errorf("%s: the refusal has changed: %v", name, err)
		}
	}
	absent := &agentsocket.Client{Path: filepath.Join(t.TempDir(), "none")}
	if _, outcome, _ := absent.Forward(t.Context(), submit, nil); outcome != agentsocket.NotSent {
		t.Errorf("without an agent the outcome is %d", outcome)
	}
}

func TestACallEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client, _ := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	if _, err := client.Call(ctx, submit, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("the call ended with %v", err)
	}
}
