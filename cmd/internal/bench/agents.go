package bench

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/dev"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// agentsWatched is how long the load of the virtual agents is measured.
	agentsWatched = time.Minute
	// agentsSettle is the rest before that: what the joins left to do.
	agentsSettle = 10 * time.Second
	// agentsPatience is how long the last of them is waited for.
	agentsPatience = 5 * time.Minute
	// joinsAtOnce bounds the virtual agents that join at a time.
	joinsAtOnce = 8
	// dialSpacing is the least time between two new connections of any of them. Real agents shake hands with processors of their own; these take them
	// from the controllers.
	dialSpacing = 8 * time.Millisecond
	// agentsMemory is up to how many bytes garbage of the virtual agents piles up. A collection holds all of them up for seconds, as nothing does to real ones.
	agentsMemory = 10 << 30
	// warmEvery is how often a second connection is used, as by real agents.
	warmEvery = 25 * time.Second
	// joinTries bounds the tries of one of them, joinPause apart.
	joinTries = 60
	joinPause = 500 * time.Millisecond
	// syncSlack is how long beyond the hold an answer may take, doubled up to syncSlackMost when all controllers have failed in turn, as for
	// real agents: else a busy machine gets a TLS handshake more for each late answer.
	syncSlack     = time.Second
	syncSlackMost = 4 * time.Second
	// descriptorsEach is how many files each virtual agent may need: a connection to each controller in turn.
	descriptorsEach = 3
)

// agentsCluster has three controllers with the default lease and the calmer timeouts, and one real node.
func agentsCluster(Options) dev.Options { return dev.Options{Nodes: 1, Timing: "production"} }

// agents measures what idle nodes cost the controllers: virtual agents of this process join and Sync as real ones do, each
// with a certificate and a connection of its own.
func agents(ctx context.Context, r *run) error {
	if limit, err := openFiles(); err == nil && limit < uint64(r.Agents*descriptorsEach) {
		r.say("this process may open %d files; %d virtual agents can need %d if controllers answer late (ulimit -n)", limit, r.Agents, r.Agents*descriptorsEach)
	}
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return err
	}
	var controllers []string
	for _, p := range status.Processes {
		if p.Role == dev.RoleController {
			controllers = append(controllers, p.Address)
		}
	}
	ca, err := pki.LoadCA(filepath.Join(r.cluster.Dir(), "ca"))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	fleet := &fleet{controllers: controllers, life: ctx, turns: time.Tick(dialSpacing)}
	defer func() {
		cancel()
		fleet.group.Wait()
		fleet.close()
	}()
	identities := make([]*pki.Identity, r.Agents)
	for i := range identities {
		if identities[i], err = ca.Issue(virtualName(i), pki.RoleNode); err != nil {
			return err
		}
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(agentsMemory))
	begin := time.Now()
	if _, err := parallel(ctx, joinsAtOnce, func(ctx context.Context, caller int) (int, error) {
		for i := caller; i < r.Agents; i += joinsAtOnce {
			if err := fleet.add(ctx, identities[i], virtualName(i)); err != nil {
				return 0, err
			}
			if i%1000 == 999 {
				r.say("%d virtual agents have joined after %.0f s; %d Syncs failed", i+1, time.Since(begin).Seconds(), fleet.failures.Load())
			}
		}
		return 0, nil
	}); err != nil {
		return err
	}
	r.tell("joining", "s", time.Since(begin).Seconds())
	if err := r.watch(ctx, fleet); err != nil {
		return err
	}
	return r.loseLeader(ctx, fleet)
}

func virtualName(i int) string { return fmt.Sprintf("v%d", i+1) }

// watch measures for agentsWatched after every agent has a lease.
func (r *run) watch(ctx context.Context, fleet *fleet) error {
	if err := r.allAgents(ctx, &fleet.leased, "have a lease"); err != nil {
		return err
	}
	r.say("%d virtual agents have a lease; measuring for %v", r.Agents, agentsWatched)
	if err := rest(ctx, agentsSettle); err != nil {
		return err
	}
	before, err := r.usages(ctx)
	if err != nil {
		return err
	}
	own, err := usageOf(os.Getpid())
	if err != nil {
		return err
	}
	from, err := r.index(ctx)
	if err != nil {
		return err
	}
	syncs, failures, lost := fleet.syncs.Load(), fleet.failures.Load(), fleet.lost.Load()
	begin := time.Now()
	if err := rest(ctx, agentsWatched); err != nil {
		return err
	}
	span := time.Since(begin)
	to, err := r.index(ctx)
	if err != nil {
		return err
	}
	after, err := r.usages(ctx)
	if err != nil {
		return err
	}
	mine, err := usageOf(os.Getpid())
	if err != nil {
		return err
	}
	leader, _ := spent(before, after, isLeader)
	followers, _ := spent(before, after, isFollower)
	minutes := float64(r.Agents) * span.Minutes()
	r.tell("leader_per_agent_minute", "CPU ms", 1000*leader/minutes)
	r.tell("followers_per_agent_minute", "CPU ms", 1000*followers/minutes)
	r.tell("agents_per_agent_minute", "CPU ms", 1000*(mine.cpu-own.cpu)/minutes)
	r.tell("cores_of_controllers", "", (leader+followers)/span.Seconds())
	r.tell("memory_of_leader", "MB", peak(after, isLeader))
	r.tell("memory_of_followers", "MB", peak(after, isFollower))
	r.tell("memory_of_agents", "MB", mine.presentMB)
	r.tell("log_entries", "1/s", float64(to-from)/span.Seconds())
	r.tell("syncs", "1/s", float64(fleet.syncs.Load()-syncs)/span.Seconds())
	r.tell("syncs_failed", "1/s", float64(fleet.failures.Load()-failures)/span.Seconds())
	r.add("leases_lost", "", 0, false, []float64{float64(fleet.lost.Load() - lost)})
	return nil
}

// allAgents waits until all virtual agents have counted themselves.
func (r *run) allAgents(ctx context.Context, count *atomic.Int64, what string) error {
	ctx, cancel := context.WithTimeout(ctx, agentsPatience)
	defer cancel()
	for count.Load() < int64(r.Agents) {
		if err := rest(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("%d of %d virtual agents %s: %w", count.Load(), r.Agents, what, err)
		}
	}
	return nil
}

// loseLeader kills the leader, and measures until a job is taken and every agent has a new lease. Real agents keep a second connection; of these only
// the leader's own open one, just before, or this process would need twice as many files.
func (r *run) loseLeader(ctx context.Context, fleet *fleet) error {
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return err
	}
	for _, p := range status.Processes {
		if p.Name == status.Leader {
			fleet.doomed.Store(&p.Address)
		}
	}
	if err := r.allAgents(ctx, &fleet.warm, "have a connection to a follower"); err != nil {
		return err
	}
	api, err := r.client(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	if err := rest(ctx, agentsSettle); err != nil {
		return err
	}
	r.say("kill the leader %s; so far %d Syncs failed, %d leases came late, %d nodes were lost", status.Leader, fleet.failures.Load(), fleet.lost.Load(), fleet.rejoins.Load())
	lost, begin := fleet.lost.Load(), time.Now()
	if _, err := r.cluster.Kill(ctx, status.Leader, false); err != nil {
		return err
	}
	fleet.killed.Store(new(time.Now()))
	if err := submitMany(ctx, api, 1, "failover", true); err != nil {
		return err
	}
	r.tell("leader_killed_to_submission", "s", time.Since(begin).Seconds())
	if err := r.allAgents(ctx, &fleet.renewed, "have a lease of the new leader"); err != nil {
		return err
	}
	r.tell("leader_killed_to_all_leases", "s", time.Since(begin).Seconds())
	r.tell("leases_late_in_failover", "", float64(fleet.lost.Load()-lost))
	r.add("nodes_lost", "", 0, false, []float64{float64(fleet.rejoins.Load())})
	return nil
}

// index is the Raft index of the newest state that a controller answers with.
func (r *run) index(ctx context.Context) (uint64, error) {
	status, err := r.cluster.Status(ctx)
	newest := uint64(0)
	for _, p := range status.Processes {
		newest = max(newest, p.Index)
	}
	return newest, err
}

// rest waits.
func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// fleet is many virtual agents.
type fleet struct {
	controllers []string
	life        context.Context  // of all virtual agents, which go on when the joining is over
	turns       <-chan time.Time // to make a connection
	group       sync.WaitGroup
	// leased counts agents that had a lease once; syncs, failures and lost count over all of them.
	leased, syncs, failures, lost, rejoins atomic.Int64
	// doomed is the address of the leader that will be killed, and killed when it was. warm counts agents that are ready for it, renewed those that got over it.
	doomed                 atomic.Pointer[string]
	killed                 atomic.Pointer[time.Time]
	warming, warm, renewed atomic.Int64

	mu      sync.Mutex
	clients []*client.Client
}

// virtual is one virtual agent: it has no work, and holds what a Sync carries.
type virtual struct {
	fleet    *fleet
	name     string
	calls    *client.Client
	instance *apiv1.Instance
	at       int // of fleet.controllers
	number   uint32
	epoch    uint32
	lease    time.Duration
	slack    time.Duration
	sequence uint64
	granted  uint64
	sent     map[uint64]time.Time
	until    time.Time // the end of the lease
	seen     *apiv1.Revision
	holds    *apiv1.Revision
	book     uint64    // version of the addresses of other nodes
	warmed   time.Time // when it last saw to its second connection
	renewed  bool      // by the new leader
}

// add lets one more agent join and begin to Sync.
func (f *fleet) add(ctx context.Context, identity *pki.Identity, name string) error {
	toControllers, toNodes := identity.ClientTLS(pki.RoleController, ""), identity.ClientTLS(pki.RoleNode, "")
	calls := client.OpenDirect(client.Direct{Controllers: f.controllers, TLS: toControllers, NodeTLS: toNodes, NodeName: name, Dial: f.dial})
	f.mu.Lock()
	f.clients = append(f.clients, calls)
	f.mu.Unlock()
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // never fails
	v := &virtual{fleet: f, calls: calls, at: int(h.Sum32() % uint32(len(f.controllers))), sent: map[uint64]time.Time{}, slack: syncSlack,
		instance: &apiv1.Instance{BootId: "virtual", Nonce: name}}
	v.name = name
	if err := v.join(ctx); err != nil {
		return fmt.Errorf("the join of %s: %w", name, err)
	}
	f.group.Go(func() { v.run(f.life) })
	return nil
}

// dial makes a connection when it is its turn. Who does not get one soon gives up, so that no turn is spent on a handshake whose time is nearly over.
func (f *fleet) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if f.killed.Load() != nil && address == *f.doomed.Load() { // There is no handshake to wait a turn for.
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	select {
	case <-f.turns:
		return new(net.Dialer).DialContext(ctx, network, address)
	case <-time.After(syncSlack):
		return nil, errors.New("too many virtual agents are connecting")
	}
}

func (f *fleet) close() {
	for _, c := range f.clients {
		c.Close()
	}
}

func (v *virtual) address() string { return v.fleet.controllers[v.at] }
func (v *virtual) turn()           { v.at = (v.at + 1) % len(v.fleet.controllers) }

// join introduces the agent; on a busy machine that may take several tries.
func (v *virtual) join(ctx context.Context) error {
	spec := &apiv1.NodeSpec{Name: v.name, Cpus: 64, MemoryMb: 512 << 10, Declared: true, Sockets: 1, CoresPerSocket: 64, ThreadsPerCore: 1,
		AgentAddress: "127.0.0.1:1", TaskAddress: "127.0.0.1", AgentVersion: "virtual"}
	for try := 1; ; try++ {
		callCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		answer, err := v.calls.Agents(v.address()).Join(callCtx, &nodev1.JoinRequest{Spec: spec, Instance: v.instance})
		cancel()
		if err == nil {
			v.number, v.epoch, v.seen = answer.Number, answer.Epoch, answer.Revision
			v.lease = time.Duration(answer.Settings.GetLeaseMs()) * time.Millisecond
			return nil
		}
		if try == joinTries || ctx.Err() != nil {
			return err
		}
		v.turn()
		if err := rest(ctx, joinPause); err != nil {
			return err
		}
	}
}

// run syncs until ctx ends.
func (v *virtual) run(ctx context.Context) {
	for fails := 0; ctx.Err() == nil; {
		v.warmUp(ctx)
		v.fleet.syncs.Add(1)
		if v.sync(ctx, v.address(), v.lease/3) == nil {
			fails, v.slack = 0, max(v.slack/2, syncSlack)
			continue
		}
		if fails++; fails%len(v.fleet.controllers) == 0 {
			v.slack = min(2*v.slack, syncSlackMost)
		}
		if ctx.Err() != nil {
			return
		}
		v.fleet.failures.Add(1)
		v.turn()
		if rest(ctx, 50*time.Millisecond+rand.N(50*time.Millisecond)) != nil {
			return
		}
	}
}

// warmUp opens a connection to the next controller if its own is doomed; as few at a time as join.
func (v *virtual) warmUp(ctx context.Context) {
	f := v.fleet
	doomed := f.doomed.Load()
	if doomed == nil || time.Since(v.warmed) < warmEvery {
		return
	}
	if v.address() == *doomed {
		defer f.warming.Add(-1)
		if f.warming.Add(1) > joinsAtOnce && v.warmed.IsZero() || v.sync(ctx, f.controllers[(v.at+1)%len(f.controllers)], 0) != nil {
			return
		}
	}
	if v.warmed.IsZero() {
		f.warm.Add(1)
	}
	v.warmed = time.Now()
}

// sync is one Sync: the first one asks for everything, as an agent does that begins.
func (v *virtual) sync(ctx context.Context, address string, hold time.Duration) error {
	v.sequence++
	now := time.Now()
	v.sent[v.sequence] = now
	callCtx, cancel := context.WithTimeout(ctx, hold+v.slack)
	defer cancel()
	answer, err := v.calls.Sync(callCtx, address, &nodev1.SyncRequest{
		Node: v.number, Instance: v.instance, Epoch: v.epoch, Sequence: v.sequence, Seen: v.seen, Holds: v.holds,
		LastGrant: v.granted, HoldMs: uint32(hold.Milliseconds()), PeerBook: v.book,
	})
	if err != nil {
		return err
	}
	if answer.Rejoin {
		v.fleet.rejoins.Add(1)
		v.holds = nil
		return v.join(ctx) // it was taken for lost
	}
	v.seen = answer.Revision
	if answer.PeerBook != nil {
		v.book = answer.PeerBook.Version
	}
	if !answer.Unchanged {
		v.holds = answer.Revision
	}
	if grant := answer.Grant; grant != nil && grant.Sequence > v.granted {
		if v.granted == 0 {
			v.fleet.leased.Add(1)
		} else if time.Now().After(v.until) {
			v.fleet.lost.Add(1)
		}
		if killed := v.fleet.killed.Load(); killed != nil && !v.renewed && v.sent[grant.Sequence].After(*killed) {
			v.renewed = true
			v.fleet.renewed.Add(1)
		}
		v.until = v.sent[grant.Sequence].Add(time.Duration(grant.LeaseMs) * time.Millisecond)
		v.granted = grant.Sequence
		for sequence := range v.sent {
			if sequence <= v.granted {
				delete(v.sent, sequence)
			}
		}
	}
	return nil
}
