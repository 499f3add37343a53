package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"

	"github.com/muster-hpc/muster/cmd/internal/daemon/agentmetrics"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmlinks"
	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/ops/deploy/systemd"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of the agent's listeners.
const (
	headerTimeout = 10 * time.Second // Drops slow or forgotten clients.
	// idleTimeout is above the pause between a node's calls to its witnesses.
	idleTimeout = 10 * time.Minute
)

// serveNode runs one node until ctx ends (nil) or it fails.
func serveNode(ctx context.Context, d declared, supervisors *run.Pool, blobs *node.BlobCache, out *lines, log *slog.Logger) error {
	dir, err := d.absDir()
	if err != nil {
		return err
	}
	identity, err := pki.Open(filepath.Join(dir, "tls"), d.Name, rpc.RoleNode)
	if err != nil {
		return err
	}
	if d.Login {
		d.beginMetrics(identity, nil)
		return serveLoginHost(ctx, &d, dir, identity, out, log)
	}
	monitor, stop := d.watchGPUs(ctx, dir, log)
	defer stop()
	d.beginMetrics(identity, monitor)
	port, err := holdPort(d.Listen)
	if err != nil {
		return err
	}
	defer port.release()
	d.Listen = port.address // port 0 chooses once
	var once sync.Once
	ready := func(address string) { once.Do(func() { out.print("ready %s %s", d.Name, address) }) }
	for ctx.Err() == nil {
		err = serveLife(ctx, &d, dir, port, identity, monitor, supervisors, blobs, ready, log)
		if errors.Is(err, node.ErrSuperseded) {
			log.Warn("the agent stalled and a lease keeper took over; the agent is resuming control of the node", "node", d.Name)
			continue
		}
		if !errors.Is(err, node.ErrInventoryChanged) {
			return err
		}
		log.Info("rejoining with the node's changed GPU inventory", "node", d.Name)
	}
	return nil
}

// serveLife runs a node as long as it has the devices that it said.
func serveLife(ctx context.Context, d *declared, dir string, port heldPort, identity *pki.Live, monitor *gpu.Monitor, supervisors *run.Pool,
	blobs *node.BlobCache, ready func(address string), log *slog.Logger) error {
	listener, err := port.listen()
	if err != nil {
		return err
	}
	defer listener.Close()
	reachable, err := d.findReachableAddress(ctx, dir)
	if err != nil {
		return err
	}
	spec, bind, err := d.spec(reachable)
	if err != nil {
		return err
	}
	if err := d.devices(spec, monitor); err != nil {
		return err
	}
	var watched node.Accelerators
	if monitor != nil {
		watched = monitor
	}
	groups, store := d.confinement(dir, spec)
	for _, sentence := range spec.GetLimitations() {
		log.Info("node limitation", "node", d.Name, "limitation", sentence)
	}
	cfg := node.Config{
		Dir: dir, Spec: spec, BootID: d.BootID, Addresses: d.Controllers, Supervisors: supervisors, Commands: commands(), BindCPUs: bind,
		Groups: groups, Private: store, Blobs: blobs, Log: log, Witness: witnessCommand(), Accelerators: watched, SharesGPUs: d.OnlyGPUs != nil, Checkpoints: ledger.Disk{},
		Joined: func(*nodev1.JoinResponse) { ready(spec.AgentAddress) }, Observer: d.observer, Tracer: d.tracer, TaskDefaults: d.taskDefaults(),
	}
	cfg.Fabric.Ports, cfg.Fabric.MinPorts, cfg.Fabric.MinRate = d.fabric.ports, d.fabric.minPorts, d.fabric.minRate
	if cfg.LocalDir, err = d.localDir(store != nil); err != nil {
		return err
	}
	d.prepareReboot(&cfg)
	d.containers.prepareContainers(&cfg)
	release, err := d.prepareKeeper(&cfg, supervisors.Program())
	if err != nil {
		return err
	}
	defer release()
	if err := d.linkSocket(dir); err != nil {
		return err
	}
	return runNode(ctx, identity, listener, d.observer, cfg)
}

// runNode connects an agent or a lease keeper to the controllers and to its peers, and runs it. A lease keeper has no observer.
func runNode(ctx context.Context, identity *pki.Live, listener net.Listener, observer *agentmetrics.Node, cfg node.Config) error {
	clustertime.Inherit(node.SocketIn(cfg.Dir)) // with a wrong wall clock, the first handshake may need it
	if cfg.Keeper == nil {                      // a keeper must be able to exit while the directory hangs
		defer publishTime(ctx, cfg.Dir)()
	}
	direct := client.Direct{
		Controllers: cfg.Addresses, TLS: identity.ClientTLS(rpc.RoleController, ""), NodeTLS: identity.ClientTLS(rpc.RoleNode, ""),
		NodeName: cfg.Spec.GetName(), Log: cfg.Log,
	}
	calls := client.OpenForSyncs(direct)
	defer calls.Close()
	peers := client.OpenPeers(direct.NodeTLS)
	defer peers.Close()
	witnesses := client.OpenWitnesses(direct.NodeTLS)
	defer witnesses.Close()
	cfg.Witnesses, cfg.Wakeups, cfg.PeerTLS = witnesses, calls.Wakeups(), direct.NodeTLS
	var agent *node.Agent // nobody is called before it runs
	around := openDetour(direct, func() []*nodev1.Peer { return agent.Ways() })
	defer around.Turn()
	cfg.Controllers, cfg.Refusal, cfg.Detour, cfg.Peers = controllers{calls}, errdetail.Of, around, peers
	cfg.ControllersChanged = func(addresses []string) {
		calls.SetControllers(addresses)
		around.SetControllers(addresses)
	}
	agent, err := node.Open(cfg)
	if err != nil {
		return err
	}
	err = answer(ctx, agent, calls, identity, listener, observer, cfg.Spec.GetName(), cfg.Log)
	return errors.Join(err, agent.Close())
}

// publishTime passes the cluster's time on to the host's commands. The function that it returns stops that.
func publishTime(ctx context.Context, dir string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var publisher sync.WaitGroup
	publisher.Go(func() { clustertime.Publish(ctx, node.SocketIn(dir), atomicfile.Write) })
	return func() {
		cancel()
		publisher.Wait()
	}
}

// witnessCommand is what supervisors run when their agent is silent; empty if this program cannot be found.
func witnessCommand() []string {
	self, err := os.Executable()
	if err != nil {
		return nil
	}
	return []string{self, witnessVerb}
}

// commands returns the directory with the commands that have Slurm's names that belongs to this program; empty if there is none.
func commands() string {
	self, err := os.Executable()
	if err != nil {
		return ""
	}
	return slurmlinks.Find(filepath.Dir(self))
}

// answer runs the agent and what it answers; it ends when the agent does.
func answer(ctx context.Context, agent *node.Agent, calls *client.Client, identity *pki.Live, listener net.Listener,
	observer *agentmetrics.Node, name string, log *slog.Logger) error {
	local, err := listenForUsers(agent)
	if err != nil {
		return err
	}
	h := host{agent}
	guard := &rpc.Guard{Verifier: rpc.NewVerifier(identity.Roots, nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS, nil), Settings: agent.Settings, Log: log}
	relays := client.OpenRelays(identity.AnonymousTLS(rpc.RoleNode, ""))
	defer relays.Close()
	api := serve.Handler(hostWithOperators{h, relays, calls}, guard, log)
	if observer != nil {
		api = observer.Serve(api, guard)
	}
	relay := serve.NewRelay(h, api, log)
	renewer := newRenewer(identity, agent.Cluster, calls, log)
	clients := &http.Server{
		Handler: relay, TLSConfig: identity.ServerTLS(), ReadHeaderTimeout: headerTimeout, ConnState: renewer.Track,
		IdleTimeout: idleTimeout, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	forwarder := serve.NewForwarder(h, name, tokenSigner(identity), identity.Roots, log)
	defer forwarder.Close()
	users := serve.NewLocalServer(forwarder.Wrap(serve.LocalHandler(h, name, tokenSigner(identity), log)))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	wg.Go(func() { cancel(listening(clients.ServeTLS(listener, "", ""))) })
	wg.Go(func() { renewer.Run(ctx) })
	if local != nil {
		wg.Go(func() { cancel(listening(users.Serve(local))) })
	}
	systemd.NotifyReady(log)
	err = agent.Run(ctx)
	if cause := context.Cause(ctx); err == nil && cause != nil && !errors.Is(cause, context.Canceled) {
		err = cause
	}
	// Readers that follow output begin again at their offsets, with the next agent.
	_, _ = clients.Close(), users.Close()
	cancel(nil)
	wg.Wait()
	relay.Close()
	return err
}

// listenForUsers takes the node's socket. It returns nil for a keeper that is only a witness.
func listenForUsers(agent *node.Agent) (net.Listener, error) {
	if agent.IsOnlyWitness() {
		return nil, nil
	}
	if err := agent.VacateSocket(); err != nil {
		return nil, err
	}
	return serve.ListenLocalIfVacant(agent.SocketPath())
}

// listening is why a server stopped; nil if it was closed.
func listening(err error) error {
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve requests: %w", err)
}

// controllers calls controllers with the node's certificate.
type controllers struct{ *client.Client }

func (c controllers) Join(ctx context.Context, address string, req *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	return c.Agents(address).Join(ctx, req)
}

// Sync also takes the cluster's time from the response.
func (c controllers) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	sent := time.Now()
	res, err := c.Client.Sync(ctx, address, req)
	if at := res.GetControllerTime(); at != nil {
		clustertime.Observe(at.AsTime(), time.Since(sent), res.StateTime.AsTime())
	}
	return res, err
}

func (c controllers) GetBlob(ctx context.Context, req *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error) {
	return c.Cluster().GetBlob(ctx, req)
}

// host is the agent as package serve needs it.
type host struct{ *node.Agent }

func (h host) Step(job, attempt, step uint32) (serve.Step, bool) {
	v, ok := h.Agent.Step(job, attempt, step)
	if !ok {
		return serve.Step{}, false
	}
	s := serve.Step{Attempt: v.Attempt, Owner: v.Owner, Started: v.Started, Over: v.Over && !v.Untold, Exits: v.Exits, Ended: v.Ended}
	for _, t := range v.Tasks {
		s.Tasks = append(s.Tasks, serve.Task{Rank: t.Rank, Stdout: serve.Stream(t.Stdout), Stderr: serve.Stream(t.Stderr)})
	}
	return s, true
}

func (h host) Input(ctx context.Context, job, attempt, step uint32, offset uint64, data []byte, end bool) (uint64, error) {
	taken, err := h.Agent.Input(ctx, job, attempt, step, offset, data, end)
	return taken, translateError(err)
}

func (h host) ResizeTerminal(ctx context.Context, job, attempt, step, rows, columns uint32) error {
	return translateError(h.Agent.ResizeTerminal(ctx, job, attempt, step, rows, columns))
}

func (h host) Heartbeat(uid uint32, pid int, req *nodev1.HeartbeatRequest) (*apiv1.Notice, error) {
	notice, err := h.Agent.Heartbeat(uid, pid, req)
	return notice, translateError(err)
}

// translateError turns an error of package node into its counterpart in package serve.
func translateError(err error) error {
	for _, pair := range [][2]error{
		{node.ErrNoStep, serve.ErrNoStep}, {node.ErrStepOver, serve.ErrStepOver}, {node.ErrNoTerminal, serve.ErrNoTerminal},
		{node.ErrNoAttempt, serve.ErrNoAttempt}, {node.ErrNotOwner, serve.ErrNotOwner},
	} {
		if errors.Is(err, pair[0]) {
			return pair[1]
		}
	}
	return err
}

func (h host) Place(job, attempt uint32) (serve.Place, bool, error) {
	p, ok, err := h.Agent.Place(job, attempt)
	return serve.Place(p), ok, err
}

var _ serve.Host = host{}
var _ serve.Witness = hostWithOperators{}
var _ node.Controllers = controllers{}
