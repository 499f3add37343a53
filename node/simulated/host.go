package simulated

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"

	"github.com/muster-hpc/muster/node/serve"
)

// Handler returns the real agent's API for this node. roots returns the CAs that users' tokens are checked against.
func (a *Agent) Handler(roots func() *x509.CertPool, relays serve.AgentCaller) http.Handler {
	h, log := host{a}, slog.New(slog.DiscardHandler)
	guard := &rpc.Guard{Verifier: rpc.NewVerifier(roots, nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS, nil), Settings: h.Settings, Log: log}
	return serve.Handler(relayingHost{h, relays}, guard, log)
}

type relayingHost struct {
	host
	serve.AgentCaller
}

// host is serve.Host. Its tasks write nothing and discard their input.
type host struct{ agent *Agent }

func (h host) Step(job, attempt, id uint32) (serve.Step, bool) {
	h.agent.mu.Lock()
	defer h.agent.mu.Unlock()
	for _, at := range slices.Backward(h.agent.work.attempts) {
		own := at.tasks[id]
		isOtherAttempt := attempt != 0 && attempt != at.Fence.GetAttempt()
		if at.Job != job || isOtherAttempt || own == nil {
			continue
		}
		step := serve.Step{Attempt: at.Fence.GetAttempt(), Owner: at.owner, Started: own.execTime != nil, Over: own.exits != nil, Exits: own.exits}
		if step.Over { // Until then the reader would look for the files ten times a second.
			for _, rank := range own.ranks {
				step.Tasks = append(step.Tasks, serve.Task{Rank: rank, Stdout: h.emptyStream("stdout"), Stderr: h.emptyStream("stderr")})
			}
		}
		return step, true
	}
	return serve.Step{}, false
}

// emptyStream names a file that does not exist.
func (h host) emptyStream(name string) serve.Stream {
	return serve.Stream{Path: filepath.Join(h.agent.dir, name), Spool: true}
}

func (h host) Changed() <-chan struct{} {
	h.agent.mu.Lock()
	defer h.agent.mu.Unlock()
	return h.agent.workChanged
}

func (h host) Input(_ context.Context, _, _, _ uint32, offset uint64, data []byte, _ bool) (uint64, error) {
	return offset + uint64(len(data)), nil
}

func (h host) Status() *nodev1.StatusResponse {
	h.agent.mu.Lock()
	defer h.agent.mu.Unlock()
	return &nodev1.StatusResponse{Node: h.agent.spec.GetName(), Actual: h.agent.work.actual, Instance: h.agent.instance}
}

func (h host) Lease() (left time.Duration, known bool) {
	h.agent.mu.Lock()
	defer h.agent.mu.Unlock()
	return h.agent.lease.Remaining(), h.agent.lease.WasGranted()
}

func (h host) Settings() *apiv1.Settings {
	h.agent.mu.Lock()
	defer h.agent.mu.Unlock()
	return h.agent.admission.GetSettings()
}

func (h host) Cluster() (name string, controllers []string) { return "", h.agent.Controllers() }

func (host) ResizeTerminal(context.Context, uint32, uint32, uint32, uint32, uint32) error {
	return serve.ErrNoTerminal
}

func (host) Place(uint32, uint32) (serve.Place, bool, error) { return serve.Place{}, false, nil }

func (host) Usage(uint32, *uint32) ([]*nodev1.TaskUsage, bool) { return nil, false }

func (host) GPUUsage(uint32) (*apiv1.GpuUsage, uint32) { return nil, 0 }

func (host) Heartbeat(uint32, int, *nodev1.HeartbeatRequest) (*apiv1.Notice, error) {
	return nil, serve.ErrNoAttempt
}
