package agentmetrics

import (
	"fmt"
	"net/http"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	"github.com/muster-hpc/muster/rpc"
)

// Fleet is the nodes of one agent process: one, unless it runs declared nodes.
type Fleet struct {
	// provider and calls are nil if metrics are turned off.
	provider *metrics.Provider
	calls    rpc.CallObserver
	// nodes does not change after NewFleet.
	nodes []*Node
}

// NewFleet reports on nodes with these names. provider may be nil.
func NewFleet(provider *metrics.Provider, names []string) (*Fleet, error) {
	f := &Fleet{provider: provider}
	for _, name := range names {
		f.nodes = append(f.nodes, &Node{name: name, fleet: f, ordersChanged: wake.NewSignal()})
	}
	if provider == nil {
		return f, nil
	}
	instruments := provider.Instruments()
	f.calls = metrics.NewCalls(instruments)
	provider.AddSource(func(batch *metrics.Batch) {
		for _, node := range f.nodes {
			node.collect(batch)
		}
	})
	return f, instruments.Err()
}

// Node returns the node at a position of NewFleet's names.
func (f *Fleet) Node(position int) *Node { return f.nodes[position] }

// Routes returns the routes of the plain listener. The process is ready when all its nodes are.
func (f *Fleet) Routes() metrics.Routes {
	return metrics.Routes{
		Metrics:   f.serveScrape,
		Health:    serveHealth,
		Readiness: func(w http.ResponseWriter, _ *http.Request) { serveReadiness(w, f.nodes...) },
	}
}

// serveScrape withholds jobs from every reader if they are private: an agent does not know who may see them.
func (f *Fleet) serveScrape(w http.ResponseWriter, request *http.Request) {
	withJobs := true
	for _, node := range f.nodes {
		withJobs = withJobs && !node.settings.Load().GetPrivateJobs()
	}
	f.provider.ServeScrape(w, request, withJobs)
}

func serveHealth(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") }

func serveReadiness(w http.ResponseWriter, nodes ...*Node) {
	for _, node := range nodes {
		if reason := node.whyNotReady(); reason != "" {
			http.Error(w, reason, http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ready")
}
