package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

const (
	// tendEvery is how often pools are checked; idle times are whole seconds.
	tendEvery = 500 * time.Millisecond
	// tendRetry is the pause after a change of a pool that was refused or not committed, which is not worth a log entry at every check.
	tendRetry = 2 * time.Second
)

// poolChanges is what one check of the pools found.
type poolChanges struct {
	commands []*logv1.Command
	// next is when something becomes due without any change of the state; zero if nothing does.
	next time.Time
	// unreplaced says, for each pool that has some, which faulty nodes wait for the rate limit.
	unreplaced []string
}

func (c *poolChanges) wakeAt(at time.Time) {
	if c.next.IsZero() || at.Before(c.next) {
		c.next = at
	}
}

// demand is what the planner's last pass counts on.
type demand struct {
	// neededAt is when a pending job needs each node.
	neededAt map[uint32]time.Time
	// swaps has, for each job that only a pool's maximum keeps from starting, the nodes that it would run on.
	swaps [][]sched.NodeID
	// known is false until a pass of this term has seen the whole queue.
	known bool
}

func (r *leaderTerm) demand() demand {
	last := r.told.Load()
	if last == nil {
		return demand{}
	}
	return demand{neededAt: last.awaited, swaps: last.swaps, known: last.sawWholeQueue}
}

// checkPools decides what to release, and what to request that no job asks for. The view must be read after the demand, so that it
// shows the placements that the demand no longer has.
func (r *leaderTerm) checkPools(v *fsm.View, jobs demand, at time.Time) *poolChanges {
	changes := &poolChanges{}
	all := pools.All(v)
	if len(all) == 0 || records.OpenRestore(v) != nil {
		return changes
	}
	book := reservations.BookOf(v)
	// A new leader needs a lease to find out whether there is a mass outage.
	outageKnownAt := clustertime.FromLocal(r.began).Add(liveness.TimingOf(v).Lease)
	for _, pool := range all {
		check := newPoolCheck(v, pool, book, at, changes)
		if jobs.known {
			if !r.nodes.IsMassOutage() {
				check.releaseFaulty(outageKnownAt)
			}
			check.releaseIdle(jobs.neededAt)
			check.swapIdle(jobs)
		}
		check.requestReserved()
		check.requestReplacements()
		check.requestMinimum()
	}
	return changes
}

// poolCheck is the check of one pool. The pool's counts follow the changes that are decided.
type poolCheck struct {
	*pools.Pool
	view    *fsm.View
	book    *reserve.Book
	now     time.Time
	changes *poolChanges
	// up and down are the nodes in those power states about which nothing is decided yet, by number until swapIdle
	// puts the wanted ones first.
	up, down []*apiv1.Node
	// beingReplaced counts the faulty nodes that are stopping. A request follows for each.
	beingReplaced int
	// handedBack are the faulty nodes whose release ended within the last boot timeout.
	handedBack []*apiv1.Node
}

func newPoolCheck(v *fsm.View, pool *pools.Pool, book *reserve.Book, at time.Time, changes *poolChanges) *poolCheck {
	c := &poolCheck{Pool: pool, view: v, book: book, now: at, changes: changes}
	for n := range pool.Nodes() {
		if awaitsReplacement(n) && at.Sub(n.Power.Since.AsTime()) < c.bootTimeout() {
			c.handedBack = append(c.handedBack, n)
		}
		switch {
		case n.Power.State == pools.Up:
			c.up = append(c.up, n)
		case pools.CanRequest(n):
			c.down = append(c.down, n)
		case n.Power.State == pools.Stopping && n.Power.Cause == apiv1.PowerCause_POWER_CAUSE_REPLACEMENT:
			c.beingReplaced++
		}
	}
	return c
}

// hasCome reports whether a time has come. If not, the pool is checked again then.
func (c *poolCheck) hasCome(at time.Time) bool {
	if c.now.Before(at) {
		c.changes.wakeAt(at)
		return false
	}
	return true
}

func (c *poolCheck) idleTime() time.Duration { return time.Duration(c.Config.IdleTimeS) * time.Second }

func (c *poolCheck) bootTimeout() time.Duration {
	return time.Duration(c.Config.BootTimeoutS) * time.Second
}

// propose adds a command for some of the candidates, and returns the other candidates.
func (c *poolCheck) propose(change *logv1.ChangePower, nodes, candidates []*apiv1.Node) []*apiv1.Node {
	if len(nodes) == 0 {
		return candidates
	}
	chosen := map[uint32]bool{}
	for _, n := range nodes {
		chosen[n.Number] = true
		change.Nodes = append(change.Nodes, n.Number)
	}
	slices.Sort(change.Nodes)
	c.changes.commands = append(c.changes.commands, &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
	return slices.DeleteFunc(candidates, func(n *apiv1.Node) bool { return chosen[n.Number] })
}

// tendPools is the control loop that releases the nodes of pools, and requests those that no job asks for. Apply itself
// releases the nodes that an operator or an eviction has marked, when their last job leaves.
func (r *leaderTerm) tendPools(ctx context.Context) error {
	for wait := tendEvery; wake.Sleep(ctx, wait); {
		wait = tendEvery
		jobs := r.demand()
		v := r.cfg.Replica.View()
		if !v.Bootstrapped() {
			continue
		}
		changes := r.checkPools(v, jobs, now(v))
		r.alarm("replacements", describeUnreplaced(changes.unreplaced))
		for _, cmd := range changes.commands {
			if !r.changePower(ctx, v, cmd) {
				wait = tendRetry
			}
		}
	}
	return nil
}

// beginPools begins tendPools for Manual.
func (r *leaderTerm) beginPools() step {
	return func(v *fsm.View, at time.Time) []*logv1.Command { return r.checkPools(v, r.demand(), at).commands }
}

// changePower proposes a request or a release, and reports whether all of it was accepted.
func (r *leaderTerm) changePower(ctx context.Context, v *fsm.View, cmd *logv1.Command) bool {
	change := cmd.GetChangePower()
	action, cause := "request", change.GetRequest().GetCause()
	if release := change.GetRelease(); release != nil {
		action, cause = "release", release.Cause
	}
	var names []string
	for _, number := range change.Nodes {
		names = append(names, v.Node(number).Spec.Name)
	}
	log := r.log.With("action", action, "cause", cause.String(), "nodes", foldNames(names))
	result, err := r.decide(ctx, cmd)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		log.Warn("could not commit a change of a pool; retrying", "error", err)
	case result.GetRefusal() != nil:
		log.Info("a change of a pool was refused", "sentence", result.Refusal.Sentence)
	case len(result.GetRefusals()) > 0:
		log.Info("a change of a pool was refused for some nodes", "sentence", result.Refusals[0].Sentence)
	default:
		log.Info("changed the nodes of a pool")
		_, err = r.cfg.Replica.WaitIndex(ctx, result.GetRevision().GetIndex())
		return err == nil
	}
	return false
}

func describeUnreplaced(faulty []string) string {
	if len(faulty) == 0 {
		return ""
	}
	return fmt.Sprintf("faulty nodes are not replaced yet, because max_replacements_per_hour is reached: %s; check whether the machines or "+
		"their image are faulty, then raise the limit or run `muster pools down NODES`", strings.Join(faulty, ", "))
}

// TendPools releases the nodes of pools that are idle or faulty, and requests those for reservations, replacements and minimums.
// It releases nothing before the first Plan. next is when to call it again if nothing changes; zero if never.
func (m *Manual) TendPools(v *fsm.View, at time.Time) (commands []*logv1.Command, next time.Time) {
	changes := m.r.checkPools(v, m.r.demand(), at)
	for _, cmd := range changes.commands {
		m.decided(cmd)
	}
	return changes.commands, changes.next
}
