package pool

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// configurationPause is the least time between two looks at the list of pools, which rarely changes.
const configurationPause = time.Second

// Cluster is the leader, for one term.
type Cluster interface {
	View() *state.View
	// Changed is closed at the next change of the view.
	Changed() <-chan struct{}
	// ChangePower commits a step. A refusal is an error.
	ChangePower(ctx context.Context, change *logv1.ChangePower) error
	// ConfirmLeadership fails unless a quorum still follows this leader.
	ConfirmLeadership(ctx context.Context) error
	// Authority returns what join tokens are made from.
	Authority(ctx context.Context) (Authority, error)
	// SetAlarms replaces the alarms of all pools.
	SetAlarms(messages []string)
}

// Loop calls the providers of all pools.
type Loop struct {
	Cluster Cluster
	// NewProvider returns the provider that a pool names. It is called again when the pool's configuration changes. An error
	// fails the pool's requests with its text.
	NewProvider func(pool *apiv1.NodePool) (provider.Provider, error)
	Log         *slog.Logger

	mu     sync.Mutex
	alarms map[string][]string // by pool
}

// Run serves the pools until ctx, the leader's term, ends.
func (l *Loop) Run(ctx context.Context) {
	leaderSince := decisionTime(l.Cluster.View())
	var group sync.WaitGroup
	defer group.Wait()
	workers := map[string]context.CancelFunc{}
	for {
		changed, view := l.Cluster.Changed(), l.Cluster.View()
		for name, stop := range workers {
			if pools.Configured(view, name) == nil {
				stop()
				delete(workers, name)
			}
		}
		for _, pool := range view.Configuration().GetNodePools() {
			if workers[pool.GetName()] != nil {
				continue
			}
			workerCtx, stop := context.WithCancel(ctx)
			workers[pool.GetName()] = stop
			group.Go(func() { l.servePool(workerCtx, pool.GetName(), leaderSince) })
		}
		if !wake.Sleep(ctx, configurationPause) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// servePool runs a pool's worker. After a panic another one takes over, as it would under a new leader.
func (l *Loop) servePool(ctx context.Context, pool string, since time.Time) {
	wake.Supervise(ctx, "pool "+pool, func(ctx context.Context) {
		defer func() { since = decisionTime(l.Cluster.View()) }()
		newWorker(l, pool, since).run(ctx)
	})
}

func (l *Loop) setAlarms(pool string, messages []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.Equal(l.alarms[pool], messages) {
		return
	}
	if l.alarms == nil {
		l.alarms = map[string][]string{}
	}
	l.alarms[pool] = messages
	var all []string
	for _, name := range slices.Sorted(maps.Keys(l.alarms)) {
		all = append(all, l.alarms[name]...)
	}
	l.Cluster.SetAlarms(all)
}

// decisionTime is the leader's clock, but never behind the times in the state.
func decisionTime(view *state.View) time.Time {
	now := clustertime.Now()
	if stateTime := view.StateTime(); stateTime.After(now) {
		return stateTime
	}
	return now
}
