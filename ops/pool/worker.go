package pool

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// roundPause is the least time between two rounds: a round reads every node, and a busy state changes all the time.
	roundPause = 100 * time.Millisecond
	// idlePause is the most: listings, and steps that were refused, are due without any change of the state.
	idlePause = time.Second
)

// worker serves one pool. Only the goroutine of run uses its fields; calls hand their results back through results.
type worker struct {
	loop        *Loop
	name        string
	leaderSince time.Time
	log         *slog.Logger

	config   *apiv1.NodePool
	provider provider.Provider

	group   sync.WaitGroup
	results chan func()
	// calling has the numbers of the nodes for which a call is running.
	calling  map[uint32]bool
	outcomes map[phase]lifecycle.Outcome
	// starts and stops count the running calls.
	starts, stops int
	// refusals has the last refusal of a command, by the phase of its first node.
	refusals map[phase]lifecycle.Outcome
	listing  listing
}

// phase is a node in one power state of one request. A node never returns to a phase.
type phase struct {
	node    uint32
	request uint64
	state   apiv1.PowerState
}

func phaseOf(node lifecycle.Node) phase {
	return phase{node: node.Number, request: node.Power.GetRequest(), state: node.Power.GetState()}
}

func newWorker(loop *Loop, name string, leaderSince time.Time) *worker {
	return &worker{
		loop: loop, name: name, leaderSince: leaderSince, log: loop.Log.With("pool", name), results: make(chan func()),
		calling: map[uint32]bool{}, outcomes: map[phase]lifecycle.Outcome{}, refusals: map[phase]lifecycle.Outcome{},
	}
}

func (w *worker) run(ctx context.Context) {
	defer w.loop.setAlarms(w.name, nil)
	defer w.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // After a panic, calls in flight would wait for ever to deliver their results.
	for {
		changed := w.loop.Cluster.Changed()
		pause := w.runRound(ctx)
		if !wake.Sleep(ctx, roundPause) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case record := <-w.results:
			record()
		case <-changed:
		case <-time.After(pause - roundPause):
		}
		w.recordWaitingResults()
	}
}

func (w *worker) recordWaitingResults() {
	for {
		select {
		case record := <-w.results:
			record()
		default:
			return
		}
	}
}

// runRound decides once and acts. It returns the time after which the next round is due.
func (w *worker) runRound(ctx context.Context) time.Duration {
	view := w.loop.Cluster.View()
	config := pools.Configured(view, w.name)
	if config == nil {
		return idlePause
	}
	w.configure(config)
	now := decisionTime(view)
	nodes := w.addMemory(lifecycle.NodesOf(view, w.name))
	lister, lists := w.provider.(provider.Lister)
	pool := lifecycle.Pool{
		Config: config, Nodes: nodes, Lists: lists, LeaderSince: w.leaderSince, FenceDelay: fenceDelay(view), Machines: w.listing.machines,
		Hosts: w.hosts(view),
	}
	plan := lifecycle.Decide(pool, now)

	phases := make(map[uint32]phase, len(nodes))
	for _, node := range nodes {
		phases[node.Number] = phaseOf(node)
	}
	forgetPastPhases(w.outcomes, phases)
	forgetPastPhases(w.refusals, phases)
	for _, command := range plan.Commands {
		w.propose(ctx, command, phases[command.Nodes[0]])
	}
	for _, call := range plan.Starts {
		w.start(ctx, call)
	}
	for _, call := range plan.Stops {
		w.stop(ctx, call)
	}
	if lists {
		w.list(ctx, lister, nodes, plan)
		w.recordLimitation(ctx, view)
	}
	w.loop.setAlarms(w.name, append(plan.Alarms, w.listing.alarms(w.name)...))
	if plan.Wake.IsZero() {
		return idlePause
	}
	return min(plan.Wake.Sub(now), idlePause)
}

// fenceDelay is the lease and the fence window. After a restore only an operator fences: the machines may be at another provider.
func fenceDelay(view *fsm.View) time.Duration {
	if records.OpenRestore(view) != nil {
		return 0
	}
	_, lease := fsm.Leases(view)
	return lease + time.Duration(view.Settings().GetFenceWindowMs())*time.Millisecond
}

// configure makes a new provider when the pool's configuration has changed, or the last one could not be made.
func (w *worker) configure(config *apiv1.NodePool) {
	_, isUnavailable := w.provider.(unavailableProvider)
	isUnchanged := config == w.config || proto.Equal(config, w.config)
	if isUnchanged && !isUnavailable {
		return
	}
	next, err := w.loop.NewProvider(config)
	if err != nil {
		next = unavailableProvider{err}
	}
	w.config, w.provider = config, next
	w.listing = listing{generation: w.listing.generation + 1}
}

// unavailableProvider stands for a provider that this controller cannot use.
type unavailableProvider struct{ err error }

func (p unavailableProvider) Start(context.Context, provider.Gang) error     { return p.err }
func (p unavailableProvider) Stop(context.Context, []provider.Machine) error { return p.err }

func (w *worker) addMemory(nodes []lifecycle.Node) []lifecycle.Node {
	for i, node := range nodes {
		nodes[i].Calling = w.calling[node.Number]
		nodes[i].Outcome = w.outcomes[phaseOf(node)]
		nodes[i].Listed = w.listing.covers(node)
		nodes[i].DeadSince = w.listing.deadSince[phaseOf(node)]
	}
	return nodes
}

func forgetPastPhases(memory map[phase]lifecycle.Outcome, present map[uint32]phase) {
	maps.DeleteFunc(memory, func(p phase, _ lifecycle.Outcome) bool { return present[p.node] != p })
}

// propose commits a command and reports whether that worked. A refused command is not repeated before its back-off has
// passed, because refusals fill the log too.
func (w *worker) propose(ctx context.Context, command *logv1.ChangePower, first phase) bool {
	refusal := w.refusals[first]
	if time.Since(refusal.Time) < lifecycle.RetryDelay(refusal.Failures) {
		return false
	}
	if err := w.loop.Cluster.ChangePower(ctx, command); err != nil {
		w.refusals[first] = lifecycle.Outcome{Time: time.Now(), Failures: refusal.Failures + 1}
		if ctx.Err() == nil {
			w.log.Warn("a change of power state was not committed", "nodes", command.Nodes, "error", err)
		}
		return false
	}
	delete(w.refusals, first)
	if failure := command.GetFail(); failure != nil {
		w.log.Warn("a request for nodes failed", "request", first.request, "reason", failure.GetMessage())
	}
	return true
}

// runInBackground runs work beside the rounds, and then the function that work returns between two rounds.
func (w *worker) runInBackground(ctx context.Context, work func() (record func())) {
	w.group.Go(func() {
		var record func()
		if err := wake.Catch(func() { record = work() }); err != nil {
			record = func() { panic(err) } // on the worker's goroutine, which is supervised
		}
		select {
		case w.results <- record:
		case <-ctx.Done():
		}
	})
}
