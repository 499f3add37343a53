package pool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

const (
	// Machines are listed every busyListPause while some start or stop, because a listing ends those states. Otherwise a
	// listing only finds vanished machines and strays, for which quietListPause is soon enough.
	busyListPause  = time.Second
	quietListPause = 10 * time.Second
	// listTimeout bounds a listing, and the stop of strays.
	listTimeout = time.Minute
	// listAlarmAfter consecutive failures are more than a restart of the provider's API.
	listAlarmAfter = 5
)

// listing is what a provider.Lister last said.
type listing struct {
	// generation counts the pool's providers, so that the answer of an earlier one is dropped.
	generation int
	machines   []lifecycle.Machine
	// before has the phases of the nodes from before the provider was asked, and whether each was accepted.
	before map[phase]bool
	// deadSince has the nodes that are up and whose machines are absent or failed.
	deadSince map[phase]time.Time
	cordons   cordons
	isRunning bool
	last      lifecycle.Outcome
}

// covers reports whether the provider was asked after the node reached its present step.
func (l *listing) covers(node lifecycle.Node) bool {
	wasAccepted, isSamePhase := l.before[phaseOf(node)]
	return isSamePhase && wasAccepted == (node.Power.GetAcceptTime() != nil)
}

func (l *listing) isDue(nodes []lifecycle.Node) bool {
	pause := quietListPause
	// A pod that joins between two listings may not have been located yet.
	hasJustJoined := func(node lifecycle.Node) bool { return node.Power.GetState() == pools.Up && !l.covers(node) }
	if slices.ContainsFunc(nodes, isStartingOrStopping) || slices.ContainsFunc(nodes, hasJustJoined) {
		pause = busyListPause
	}
	if l.last.Failures > 0 {
		pause = lifecycle.RetryDelay(l.last.Failures)
	}
	return !l.isRunning && time.Since(l.last.Time) >= pause
}

func isStartingOrStopping(node lifecycle.Node) bool {
	state := node.Power.GetState()
	return state == pools.Starting || state == pools.Stopping
}

func (l *listing) alarms(pool string) []string {
	if l.last.Failures < listAlarmAfter {
		return nil
	}
	return []string{fmt.Sprintf("pool %s cannot check its machines: %s", pool, l.last.Message)}
}

// list carries out the strays and removals of a plan, and asks for a new listing, if that is due.
func (w *worker) list(ctx context.Context, lister provider.Lister, nodes []lifecycle.Node, plan lifecycle.Plan) {
	if !w.listing.isDue(nodes) {
		return
	}
	before := make(map[phase]bool, len(nodes))
	for _, node := range nodes {
		before[phaseOf(node)] = node.Power.GetAcceptTime() != nil
	}
	w.listing.isRunning = true
	generation, lastCordons := w.listing.generation, w.listing.cordons
	w.runInBackground(ctx, func() func() {
		stopErr := errors.Join(w.stopStrays(ctx, lister, plan.Strays), w.removeMachines(ctx, lister, plan.Removals))
		cordons := w.readCordons(ctx, lister, lastCordons)
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		statuses, err := lister.List(ctx)
		return func() {
			if generation != w.listing.generation {
				return
			}
			w.listing.cordons = cordons
			if err == nil {
				now := decisionTime(w.loop.Cluster.View())
				w.listing.replace(statuses, before, now)
				w.listing.noteDeadMachines(nodes, now)
				err = stopErr
			}
			w.recordListing(err)
		}
	})
}

func (w *worker) stopStrays(ctx context.Context, lister provider.Lister, strays []provider.Machine) error {
	if len(strays) == 0 {
		return nil
	}
	w.log.Warn("stopping machines that belong to no request", "nodes", provider.HostList(strays))
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if err := w.stopAsLeader(ctx, lister, strays); err != nil {
		return fmt.Errorf("stop machines that belong to no request: %w", err)
	}
	return nil
}

func (w *worker) recordListing(err error) {
	outcome := lifecycle.Outcome{Time: time.Now()}
	if err != nil {
		outcome.Failures, outcome.Message = w.listing.last.Failures+1, err.Error()
		w.log.Warn("cannot check the pool's machines", "error", err)
	}
	w.listing.isRunning, w.listing.last = false, outcome
}

// noteDeadMachines compares the listing with the nodes as they were before it.
func (l *listing) noteDeadMachines(nodes []lifecycle.Node, now time.Time) {
	isAlive := make(map[provider.Machine]bool, len(l.machines))
	for _, machine := range l.machines {
		isAlive[machine.Machine] = machine.Phase != provider.Failed
	}
	deadSince := map[phase]time.Time{}
	for _, node := range nodes {
		if node.Power.GetState() == pools.Up && !isAlive[node.Machine()] {
			deadSince[phaseOf(node)] = cmp.Or(l.deadSince[phaseOf(node)], now)
		}
	}
	l.deadSince = deadSince
}

func (l *listing) replace(statuses []provider.Status, before map[phase]bool, now time.Time) {
	firstSeen := make(map[provider.Machine]time.Time, len(l.machines))
	for _, machine := range l.machines {
		firstSeen[machine.Machine] = machine.FirstSeen
	}
	l.machines, l.before = nil, before
	for _, status := range statuses {
		seen, wasSeen := firstSeen[status.Machine]
		if !wasSeen {
			seen = now
		}
		l.machines = append(l.machines, lifecycle.Machine{Status: status, FirstSeen: seen})
	}
}
