package client

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// listener hears heartbeats; attempt 1 of a job is over.
type listener struct{ heard []*nodev1.HeartbeatRequest }

func (l *listener) Heartbeat(_ context.Context, r *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	l.heard = append(l.heard, r)
	if r.Attempt == 1 {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "NO_ATTEMPT", "", "attempt 1 does not run here")
	}
	return &nodev1.HeartbeatResponse{}, nil
}

func TestAHeartbeatDoesNotWaitLongForAnAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket := filepath.Join(t.TempDir(), "a.sock")
		began := time.Now()
		if _, err := Heartbeat(t.Context(), Config{Socket: socket}, &nodev1.HeartbeatRequest{JobId: 7, Attempt: 2}); errdetail.Reason(err) != "NO_AGENT" {
			t.Errorf("without an agent: %v", err)
		}
		if took := time.Since(began); took < heartbeatTimeout || took > heartbeatTimeout+3*time.Second {
			t.Errorf("without an agent it took %s", took)
		}
	})
}

func TestAHeartbeatWaitsForAnAgentThatRestarts(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "a.sock")
	l := &listener{}
	services := connect.NewServer()
	nodev1connect.RegisterProgressServiceHandler(services, l)
	mux := http.NewServeMux()
	connecthttp.Mount(mux, services)
	server := &http.Server{Handler: mux}
	served := make(chan struct{})
	go func() {
		defer close(served)
		time.Sleep(300 * time.Millisecond)
		at, err := net.Listen("unix", socket)
		if err != nil {
			t.Error(err)
			return
		}
		_ = server.Serve(at) // until it is closed
	}()
	defer func() { server.Close(); <-served }()
	if _, err := Heartbeat(t.Context(), Config{Socket: socket}, &nodev1.HeartbeatRequest{JobId: 7, Attempt: 2, Step: 12}); err != nil {
		t.Errorf("an agent that comes back: %v", err)
	}
	if _, err := Heartbeat(t.Context(), Config{Socket: socket}, &nodev1.HeartbeatRequest{JobId: 7, Attempt: 1}); errdetail.Reason(err) != "NO_ATTEMPT" {
		t.Errorf("a refusal: %v", err)
	}
	if len(l.heard) != 2 || l.heard[0].Step != 12 {
		t.Errorf("heard %v", l.heard)
	}
}
