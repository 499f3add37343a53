package hostrun

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// DefaultProbePort serves the probes unless a flag says otherwise.
const DefaultProbePort = 7810

// probeTimeout bounds a connection to the probe port, which needs no authentication.
const probeTimeout = 5 * time.Second

// probes has the answers of /healthz and /readyz. A request only reads them, so it never waits for the cluster.
type probes struct {
	mu sync.Mutex
	// unhealthy and unready are nil while the probe succeeds.
	unhealthy, unready error
	isStopping         bool
}

func newProbes() *probes { return &probes{unready: errors.New("starting")} }

func (p *probes) setHealth(obstacle error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unhealthy = obstacle
}

func (p *probes) setReadiness(obstacle error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unready = obstacle
}

// markStopping makes the host unready for good.
func (p *probes) markStopping() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isStopping = true
}

func (p *probes) checkHealth() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unhealthy
}

func (p *probes) checkReadiness() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isStopping {
		return errors.New("stopping")
	}
	return p.unready
}

// serve answers on a port until stop is called. An empty address means all interfaces.
func (p *probes) serve(address string, port uint16) (stop func(), _ error) {
	listener, err := net.Listen("tcp", net.JoinHostPort(address, strconv.Itoa(int(port))))
	if err != nil {
		return nil, fmt.Errorf("%w; choose another --probe-port", err)
	}
	routes := http.NewServeMux()
	routes.Handle("GET /healthz", probeHandler(p.checkHealth))
	routes.Handle("GET /readyz", probeHandler(p.checkReadiness))
	server := &http.Server{Handler: routes, ReadTimeout: probeTimeout, WriteTimeout: probeTimeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // if it fails, so does the liveness probe
	return func() {
		_ = server.Close()
		serving.Wait()
	}, nil
}

func probeHandler(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if obstacle := check(); obstacle != nil {
			http.Error(w, obstacle.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}
