package agentmetrics

import (
	"net/http"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

var (
	leaseRemaining   = metrics.Family{Name: "muster_agent_lease_remaining_seconds", Help: "Time until the node's lease ends; 0 without a lease."}
	leaseRenewals    = metrics.Family{Name: "muster_agent_lease_renewals_total", Help: "Renewals of the node's lease."}
	leaseExpirations = metrics.Family{Name: "muster_agent_lease_expirations_total", Help: "How often the node's lease has expired."}
	syncFailures     = metrics.Family{Name: "muster_agent_sync_failures_total", Help: "Syncs that a controller did not answer."}
	attempts         = metrics.Family{Name: "muster_agent_attempts", Help: "Attempts that hold resources on the node."}
)

// Host describes a node or a login host once its agent has opened it.
type Host struct {
	Identity *pki.Live
	IsLogin  bool
	// GPUs is nil if the node's GPUs are not probed.
	GPUs GPUProbe
}

// Node is the node.Observer of one node or login host.
type Node struct {
	name  string
	fleet *Fleet

	// Each pointer is nil until it is first told.
	host     atomic.Pointer[Host]
	leaseEnd atomic.Pointer[time.Time]
	settings atomic.Pointer[apiv1.Settings]
	orders   atomic.Pointer[[]*nodev1.DesiredAttempt]

	isConnected                        atomic.Bool
	renewals, expirations, failedSyncs atomic.Uint64
	// ordersChanged wakes WriteGPUJobMap.
	ordersChanged wake.Signal
}

// Opened begins the node's metrics.
func (n *Node) Opened(host Host) { n.host.Store(&host) }

// Connected makes a login host ready.
func (n *Node) Connected() { n.isConnected.Store(true) }

// LeaseRenewed is part of node.Observer.
func (n *Node) LeaseRenewed(left time.Duration) {
	n.leaseEnd.Store(new(time.Now().Add(left)))
	n.renewals.Add(1)
}

// LeaseExpired is part of node.Observer.
func (n *Node) LeaseExpired() { n.expirations.Add(1) }

// SyncFailed is part of node.Observer.
func (n *Node) SyncFailed() { n.failedSyncs.Add(1) }

// SettingsChanged is part of node.Observer.
func (n *Node) SettingsChanged(settings *apiv1.Settings) { n.settings.Store(settings) }

// OrdersChanged is part of node.Observer.
func (n *Node) OrdersChanged(orders []*nodev1.DesiredAttempt) {
	n.orders.Store(&orders)
	n.ordersChanged.Notify()
}

// Serve adds /healthz, /readyz and /metrics to the handler of the agent's port, and has guard's calls counted.
func (n *Node) Serve(api http.Handler, guard *rpc.Guard) http.Handler {
	guard.Observer = n.fleet.calls
	mux := http.NewServeMux()
	mux.Handle("/", api)
	metrics.Routes{
		Metrics: guard.RequireCredential(func(w http.ResponseWriter, request *http.Request, _ *apiv1.Principal) {
			n.fleet.serveScrape(w, request)
		}),
		Health:    serveHealth,
		Readiness: func(w http.ResponseWriter, _ *http.Request) { serveReadiness(w, n) },
	}.Mount(mux)
	return mux
}

func (n *Node) leaseLeft() time.Duration {
	end := n.leaseEnd.Load()
	if end == nil {
		return 0
	}
	return max(0, time.Until(*end))
}

// whyNotReady is empty if the node can start work, or the login host has reached a controller.
func (n *Node) whyNotReady() string {
	switch {
	case n.isConnected.Load(), n.leaseLeft() > 0:
		return ""
	case n.leaseEnd.Load() == nil:
		return n.name + " is not connected to the controllers yet"
	}
	return "the lease of " + n.name + " has expired: no controller renews it"
}

func (n *Node) presentOrders() []*nodev1.DesiredAttempt {
	if orders := n.orders.Load(); orders != nil {
		return *orders
	}
	return nil
}

func (n *Node) collect(batch *metrics.Batch) {
	host := n.host.Load()
	if host == nil {
		return
	}
	batch.Certificate(host.Identity)
	if host.IsLogin {
		return
	}
	name, orders := attribute.String("node", n.name), n.presentOrders()
	batch.Gauge(leaseRemaining, n.leaseLeft().Seconds(), name)
	batch.Counter(leaseRenewals, float64(n.renewals.Load()), name)
	batch.Counter(leaseExpirations, float64(n.expirations.Load()), name)
	batch.Counter(syncFailures, float64(n.failedSyncs.Load()), name)
	batch.Gauge(attempts, float64(len(orders)), name)
	if host.GPUs != nil {
		collectGPUs(batch, name, host.GPUs, jobsByGPU(orders))
	}
}
