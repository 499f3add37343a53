package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/cmd/internal/daemon/renewal"
	"github.com/muster-hpc/muster/node/simulated"
	"github.com/muster-hpc/muster/ops/host/sysmon"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// HostAgentsCommand is the argument of muster-bench that runs HostAgents.
const HostAgentsCommand = "host-agents"

const (
	// simulatedCPUs is what each simulated node declares, and each job asks for.
	simulatedCPUs = 64
	// simulatedFeature keeps the jobs off the cluster's real node.
	simulatedFeature = "simulated"
	// nodesPerBlock and nodesPerSwitch shape the network of nodes with GPUs.
	nodesPerBlock, nodesPerSwitch = 32, 256
	// longNamePrefix and five digits make 60 characters.
	longNamePrefix = "simulated-training-cluster-with-rather-long-host-names-"
	// unresolvedDomain ends the long task addresses. Go's resolver refuses such a name without asking a server (RFC 7686).
	unresolvedDomain = ".onion"
	// unprobedPort is as long in a log entry as a real supervisor's port.
	unprobedPort = 40_000
	// agentHeaderTimeout and agentIdleTimeout are those of muster-agent's port.
	agentHeaderTimeout, agentIdleTimeout = 10 * time.Second, 10 * time.Minute
)

var errKilled = errors.New("the agent was killed")

// hostConfig is the first message to a process that hosts agents.
type hostConfig struct {
	// Dir gets a tls directory for each agent; CADir has the cluster's CA.
	Dir, CADir  string
	Controllers []string
	// The agents have the numbers First to Last.
	First, Last int
	JoinsAtOnce int
	// HeapBytes is for each agent.
	HeapBytes int
	// IsLight gives each agent one connection, to one of Controllers, no witness to call and no poll for certificates. Unless
	// IsWide is set, it has no port of its own either.
	IsLight bool
	// IsWide gives the agents names and task addresses of 60 characters.
	IsWide bool
	// GPUs of each node. Nodes with GPUs are also in blocks and at switches.
	GPUs int
}

// censusRequest is each further message. It is answered with a census.
type censusRequest struct {
	RenewedSince time.Time
	// Attempt is the number of the attempts that InAttempt, WithTasks and LastStart are about.
	Attempt uint32
	// Reset begins a new period of measurement after this census.
	Reset bool
	// Collect has the process collect its garbage first.
	Collect bool
	// Kill names an agent that stops for good first, and is no longer counted.
	Kill string
}

// census sums up agents.
type census struct {
	simulated.Counters
	Leased, WithStandby, WithWitnesses, Running, Renewed int
	// Connected counts the agents that run a job and have reached all their witnesses.
	Connected                 int
	LeastLease, LeastDeadline time.Duration
	// InAttempt counts the agents that run the attempt, and WithTasks those that run a step of srun in it.
	InAttempt, WithTasks int
	LastStart            time.Time
	// MostExpiries is the highest ExpiredLeases of one agent.
	MostExpiries int
}

func newCensus() census { return census{LeastLease: math.MaxInt64, LeastDeadline: math.MaxInt64} }

func (c *census) add(other census) {
	c.Syncs += other.Syncs
	c.FailedSyncs += other.FailedSyncs
	c.Rejoins += other.Rejoins
	c.ExpiredLeases += other.ExpiredLeases
	c.MostExpiries = max(c.MostExpiries, other.MostExpiries)
	c.SelfFenced += other.SelfFenced
	c.EndedAttempts += other.EndedAttempts
	c.Leased += other.Leased
	c.WithStandby += other.WithStandby
	c.Running += other.Running
	c.Renewed += other.Renewed
	c.LeastLease = min(c.LeastLease, other.LeastLease)
	c.LeastDeadline = min(c.LeastDeadline, other.LeastDeadline)
	c.WithWitnesses += other.WithWitnesses
	c.Connected += other.Connected
	c.InAttempt += other.InAttempt
	c.WithTasks += other.WithTasks
	if other.LastStart.After(c.LastStart) {
		c.LastStart = other.LastStart
	}
}

// agentHost runs simulated agents in this process.
type agentHost struct {
	hostConfig
	ca    *pki.CA
	group *errgroup.Group
	// sharedPort is the address of the agents without a port of their own.
	sharedPort net.Listener
	// relays is shared, so that handshakes take turns. All at once, they would time out on a machine that simulates thousands.
	relays *client.Relays

	mu     sync.Mutex
	leased []hostedAgent
}

type hostedAgent struct {
	*simulated.Agent
	name string
	kill func()
}

// HostAgents runs a share of the simulated agents of the benchmark "agents", and answers requests for a census until in ends.
func HostAgents(ctx context.Context, in io.Reader, out io.Writer) error {
	sysmon.Relax()
	requests := json.NewDecoder(in)
	h := &agentHost{}
	err := requests.Decode(&h.hostConfig)
	if err != nil {
		return fmt.Errorf("read which agents to simulate: %w", err)
	}
	prepareHeap((h.Last - h.First + 1) * h.HeapBytes)
	if h.ca, err = pki.LoadCA(h.CADir); err != nil {
		return err
	}
	if h.sharedPort, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return fmt.Errorf("open a port for the simulated agents: %w", err)
	}
	identity, err := h.issueIdentity(fmt.Sprintf("relays-%d", h.First))
	if err != nil {
		return err
	}
	h.relays = client.OpenRelays(identity.AnonymousTLS(rpc.RoleNode, ""))
	defer h.relays.Close()
	ctx, cancel := context.WithCancel(ctx)
	h.group, ctx = errgroup.WithContext(ctx)
	h.group.Go(h.closeConnections)
	for offset := range h.JoinsAtOnce {
		h.group.Go(func() error {
			for number := h.First + offset; number <= h.Last; number += h.JoinsAtOnce {
				if err := h.startAgent(ctx, number); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err = h.answerRequests(ctx, requests, json.NewEncoder(out))
	cancel()
	h.sharedPort.Close()
	_ = h.group.Wait() // answerRequests has returned the first failure
	return err
}

// closeConnections turns away the controllers' calls for logs and GPU samples, which light agents do not have.
func (h *agentHost) closeConnections() error {
	for {
		connection, err := h.sharedPort.Accept()
		if err != nil {
			return err
		}
		connection.Close()
	}
}

func (h *agentHost) answerRequests(ctx context.Context, requests *json.Decoder, answers *json.Encoder) error {
	for {
		var request censusRequest
		if err := requests.Decode(&request); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if request.Collect {
			runtime.GC()
		}
		if err := answers.Encode(h.takeCensus(request)); err != nil {
			return err
		}
	}
}

// startAgent returns when the agent has a lease. Its port, its connections and its poll for certificates are those of muster-agent.
func (h *agentHost) startAgent(ctx context.Context, number int) error {
	name := h.nameOf(number)
	identity, err := h.issueIdentity(name)
	if err != nil {
		return err
	}
	ctx, kill := context.WithCancelCause(ctx)
	unlessKilled := func(err error) error {
		if errors.Is(context.Cause(ctx), errKilled) {
			return nil
		}
		return fmt.Errorf("agent %s: %w", name, err)
	}
	hosted := hostedAgent{name: name, kill: func() { kill(errKilled) }}
	port, hasOwnPort := h.sharedPort, !h.IsLight || h.IsWide
	if hasOwnPort {
		if port, err = net.Listen("tcp", h.listenAddress(number)); err != nil {
			return fmt.Errorf("open a port for agent %s: %w", name, err)
		}
		context.AfterFunc(ctx, func() { port.Close() })
	}
	spec, controllers := h.nodeSpec(number, port.Addr().String()), h.Controllers
	if h.IsLight {
		controllers = []string{controllers[number%len(controllers)]}
	}
	calls := client.OpenForSyncs(client.Direct{Controllers: controllers, TLS: identity.ClientTLS(rpc.RoleController, ""), NodeName: name})
	config := simulated.Config{Dir: identity.Dir(), Client: calls, Spec: spec, KeepsAddresses: h.IsLight}
	if h.IsLight && h.IsWide {
		config.FeignsWitnesses, config.AlivePort = true, unprobedPort
	}
	if !h.IsLight {
		toNodes := identity.ClientTLS(rpc.RoleNode, "")
		config.Witnesses, config.Peers = client.OpenWitnesses(toNodes), client.OpenPeers(toNodes)
	}
	agent, err := simulated.New(config)
	if err != nil {
		return err
	}
	if hasOwnPort {
		h.group.Go(func() error { return unlessKilled(serveAgent(agent, identity, h.relays, port)) })
	}
	h.group.Go(func() error {
		defer calls.Close()
		return unlessKilled(agent.Run(ctx))
	})
	select {
	case <-agent.Leased():
	case <-ctx.Done():
		return ctx.Err()
	}
	issuer := &renewal.Remote{Identity: identity, Controllers: agent.Controllers, Client: calls}
	renewer := &renewal.Renewer{Identity: identity, Issuer: issuer, Log: slog.New(slog.DiscardHandler)}
	if !h.IsLight {
		h.group.Go(func() error {
			renewer.Poll(ctx)
			return nil
		})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	hosted.Agent = agent
	h.leased = append(h.leased, hosted)
	return nil
}

// serveAgent serves the agent's API with its own certificate until port is closed.
func serveAgent(agent *simulated.Agent, identity *pki.Live, relays *client.Relays, port net.Listener) error {
	server := &http.Server{
		Handler: agent.Handler(identity.Roots, relays), TLSConfig: identity.ServerTLS(),
		ReadHeaderTimeout: agentHeaderTimeout, IdleTimeout: agentIdleTimeout, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
	}
	defer server.Close()
	return server.ServeTLS(port, "", "")
}

func simulatedName(number int) string { return fmt.Sprintf("v%d", number) }

func (h *agentHost) nameOf(number int) string {
	if h.IsWide {
		return fmt.Sprintf("%s%05d", longNamePrefix, number)
	}
	return simulatedName(number)
}

// listenAddress gives light agents one port number, each on its own loopback address. 20,000 numbers would leave too few for connections.
func (h *agentHost) listenAddress(number int) string {
	if !h.IsLight {
		return "127.0.0.1:0"
	}
	return fmt.Sprintf("127.77.%d.%d:%d", number/250, 1+number%250, h.sharedPort.Addr().(*net.TCPAddr).Port)
}

func (h *agentHost) nodeSpec(number int, address string) *apiv1.NodeSpec {
	spec := &apiv1.NodeSpec{
		Name: h.nameOf(number), Declared: true, Features: []string{simulatedFeature},
		Cpus: simulatedCPUs, Sockets: 1, CoresPerSocket: simulatedCPUs, ThreadsPerCore: 1, MemoryMb: 512 << 10,
		TaskAddress: "127.0.0.1", AgentAddress: address, AgentVersion: "virtual",
	}
	if h.IsWide {
		spec.TaskAddress = spec.Name[len(unresolvedDomain):] + unresolvedDomain
	}
	for index := range uint32(h.GPUs) {
		spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: index, Type: "h100"})
	}
	if h.GPUs > 0 {
		spec.Block = fmt.Sprintf("b%d", (number-1)/nodesPerBlock+1)
		spec.Switches = fmt.Sprintf("s%d", (number-1)/nodesPerSwitch+1)
	}
	return spec
}

// issueIdentity makes a tls directory. Identity.Save would spend six fsyncs on it.
func (h *agentHost) issueIdentity(name string) (*pki.Live, error) {
	identity, err := h.ca.Issue(name, rpc.RoleNode)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(h.Dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for file, content := range map[string][]byte{"ca.pem": identity.CAPEM, "cert.pem": identity.CertPEM, "key.pem": identity.KeyPEM} {
		if err := os.WriteFile(filepath.Join(dir, file), content, 0o600); err != nil {
			return nil, err
		}
	}
	return pki.Open(dir, name, rpc.RoleNode)
}

func (h *agentHost) takeCensus(request censusRequest) census {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.IndexFunc(h.leased, func(a hostedAgent) bool { return a.name == request.Kill }); i >= 0 {
		h.leased[i].kill()
		h.leased = slices.Delete(h.leased, i, i+1)
	}
	total := newCensus()
	for _, agent := range h.leased {
		status := agent.Status()
		one := census{Counters: status.Counters, Leased: 1, Running: status.RunningAttempts, LeastLease: status.LeastLease, LeastDeadline: status.LeastDeadline}
		one.MostExpiries = status.ExpiredLeases
		if status.HasWitnesses {
			one.WithWitnesses = 1
		}
		if status.ReachedWitnesses && status.RunningAttempts > 0 {
			one.Connected = 1
		}
		if status.HasStandby {
			one.WithStandby = 1
		}
		if status.RenewedAt.After(request.RenewedSince) {
			one.Renewed = 1
		}
		if newest := status.Newest; newest.Number != 0 && newest.Number == request.Attempt {
			one.InAttempt, one.LastStart = 1, newest.LastStart
			if newest.RunsTasks {
				one.WithTasks = 1
			}
		}
		total.add(one)
		if request.Reset {
			agent.ResetCounters()
		}
	}
	return total
}
