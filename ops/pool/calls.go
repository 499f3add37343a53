package pool

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// Bounds on the calls of one pool that run at a time. A site's resume program may run until its machines have booted,
// so starts get more. Stops have their own bound, so that hung starts do not keep machines running.
const (
	maxStarts = 32
	maxStops  = 8
)

// start issues a request if necessary and calls the provider for it. The boot timeout runs from the issue, so a request
// does not use up its time while it waits for a turn.
func (w *worker) start(ctx context.Context, call lifecycle.Call) {
	if w.starts >= maxStarts {
		return
	}
	timeout := lifecycle.BootTimeout(w.config)
	gang, hashes, err := w.prepareGang(ctx, call, timeout)
	if err != nil {
		w.recordOutcome(call, fmt.Errorf("cannot make join tokens: %w", err))
		return
	}
	if call.MustIssue && !w.propose(ctx, call.IssueCommand(hashes), phaseOf(call.Nodes[0])) {
		return
	}
	w.log.Info("starting machines", "nodes", provider.HostList(call.Machines()), "request", gang.Request, "repeated", !call.MustIssue)
	target := w.provider
	w.runCall(ctx, call, &w.starts, func() error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		err := target.Start(ctx, gang)
		if errors.Is(err, provider.ErrNoCapacity) {
			return fmt.Errorf("the provider refused %s: %w", provider.HostList(call.Machines()), err)
		}
		return err
	})
}

// prepareGang returns the provider's argument, and the hash of each member's secret.
func (w *worker) prepareGang(ctx context.Context, call lifecycle.Call, timeout time.Duration) (provider.Gang, [][]byte, error) {
	authority, err := w.loop.Cluster.Authority(ctx)
	if err != nil {
		return provider.Gang{}, nil, err
	}
	view, power := w.loop.Cluster.View(), call.Nodes[0].Power
	issuer := tokenIssuer{Authority: authority, clusterID: view.ClusterID(), expires: power.GetSince().AsTime().Add(timeout)}
	gang := provider.Gang{Request: power.GetRequest(), JobID: power.GetJobId()}
	gang.DrainedHosts = slices.Sorted(maps.Keys(pools.DrainedMachines(view)))
	gang.DoubtedHosts = pools.DoubtedMachines(view, view.Job(gang.JobID))
	var hashes [][]byte
	for _, machine := range call.Machines() {
		token := issuer.deriveToken(machine)
		hash := sha256.Sum256(token.Secret)
		hashes = append(hashes, hash[:])
		gang.Members = append(gang.Members, provider.Member{Name: machine.Name, Token: token.Text()})
	}
	return gang, hashes, nil
}

func (w *worker) stop(ctx context.Context, call lifecycle.Call) {
	if w.stops >= maxStops {
		return
	}
	if call.MustIssue && !w.propose(ctx, call.IssueCommand(nil), phaseOf(call.Nodes[0])) {
		return
	}
	target, machines, timeout := w.provider, call.Machines(), lifecycle.StopTimeout(w.config)
	w.log.Info("stopping machines", "nodes", provider.HostList(machines))
	w.runCall(ctx, call, &w.stops, func() error {
		if reporter, ok := target.(provider.FailureReporter); ok && call.ReportFailure {
			w.reportFailure(ctx, reporter, machines, timeout)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return w.stopAsLeader(ctx, target, machines)
	})
}

// stopAsLeader keeps a deposed leader from acting on its old view, in which a name may belong to an earlier machine.
func (w *worker) stopAsLeader(ctx context.Context, target provider.Provider, machines []provider.Machine) error {
	if err := w.loop.Cluster.ConfirmLeadership(ctx); err != nil {
		return err
	}
	return target.Stop(ctx, machines)
}

func (w *worker) reportFailure(ctx context.Context, reporter provider.FailureReporter, machines []provider.Machine, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := reporter.ReportFailure(ctx, machines); err != nil {
		w.log.Warn("cannot report machines that did not come up", "nodes", provider.HostList(machines), "error", err)
	}
}

// runCall makes a call in the background, and counts it in running meanwhile.
func (w *worker) runCall(ctx context.Context, call lifecycle.Call, running *int, callProvider func() error) {
	*running++
	for _, node := range call.Nodes {
		w.calling[node.Number] = true
	}
	w.runInBackground(ctx, func() func() {
		err := callProvider()
		return func() {
			*running--
			for _, node := range call.Nodes {
				delete(w.calling, node.Number)
			}
			if ctx.Err() == nil { // The end of the term is no failure of the provider.
				w.recordOutcome(call, err)
			}
		}
	})
}

func (w *worker) recordOutcome(call lifecycle.Call, err error) {
	if err != nil {
		w.log.Warn("a call of the provider failed", "nodes", provider.HostList(call.Machines()), "error", err)
	}
	now := decisionTime(w.loop.Cluster.View())
	for _, node := range call.Nodes {
		outcome := lifecycle.Outcome{Time: now}
		if err != nil {
			outcome.Failures, outcome.Message = node.Outcome.Failures+1, err.Error()
		}
		w.outcomes[phaseOf(node)] = outcome
	}
}
