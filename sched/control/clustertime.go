package control

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// confirmEvery bounds how long a controller that was paused keeps an old time. confirmRetry applies while nothing confirms the time.
const confirmEvery, confirmRetry = 5 * time.Second, time.Second

// ConfirmTime checks this process's cluster time against other hosts until ctx ends. Leaders and followers run it.
func (c *Control) ConfirmTime(ctx context.Context) {
	wake.Supervise(c.ReportPanics(ctx), "clock", func(ctx context.Context) {
		for pause := time.Duration(0); wake.Sleep(ctx, pause); {
			pause = confirmRetry
			if c.confirmTimeOnce(ctx) {
				pause = confirmEvery
			}
		}
	})
}

// timeVotes is what this process knows of the votes on the time.
type timeVotes struct {
	// hasResult is set once a vote has given a time, and hadMajority once a majority has agreed on one.
	hasResult, hadMajority atomic.Bool
	beforeFirstProposal    sync.Once
}

// AwaitTime holds a vote on the time if this process has none behind it. It precedes the first proposal, because the state's time never
// goes back: one command that is stamped hours ahead would stop it for hours.
func (c *Control) AwaitTime(ctx context.Context) {
	c.timeVotes.beforeFirstProposal.Do(func() {
		if !c.timeVotes.hasResult.Load() {
			c.confirmTimeOnce(context.WithoutCancel(ctx))
		}
	})
}

func (c *Control) confirmTimeOnce(ctx context.Context) bool {
	began := time.Now()
	confirmed, ok := c.findTime(ctx)
	if ok {
		clustertime.Observe(confirmed, time.Since(began), c.cfg.Replica.View().StateTime())
		c.timeVotes.hasResult.Store(true)
	}
	return ok
}

func (c *Control) findTime(ctx context.Context) (time.Time, bool) {
	voters := slices.DeleteFunc(slices.Clone(c.cfg.Replica.Servers()), func(s replica.Server) bool { return !s.Voter })
	if len(voters) == 1 && voters[0].ID == c.cfg.Replica.ID() {
		return c.findTimeByNodes()
	}
	ctx, cancel := context.WithTimeout(ctx, digestAsk)
	defer cancel()
	clocks := make([]time.Time, len(voters))
	var group sync.WaitGroup
	for i, voter := range voters {
		if voter.ID == c.cfg.Replica.ID() {
			clocks[i] = time.Now().Round(0)
			continue
		}
		group.Go(func() {
			if response, err := c.cfg.Peers.Digest(ctx, voter.ID, 0); err == nil && response.ClockNs != 0 {
				clocks[i] = time.Unix(0, response.ClockNs)
			}
		})
	}
	group.Wait()
	return c.timeVotes.count(slices.DeleteFunc(clocks, time.Time.IsZero), len(voters), clustertime.Now(), c.cfg.Replica.View().StateTime())
}

// count returns the time that the wall clocks of a majority of the voters show. Among clocks that disagree, the held time stands if a
// majority once agreed and one clock still shows it. Otherwise the earliest wins that is not behind the state: time can be set forward.
func (t *timeVotes) count(clocks []time.Time, voters int, held, stateTime time.Time) (time.Time, bool) {
	countVotes := func(at time.Time) (votes int) {
		for _, clock := range clocks {
			if clock.Sub(at).Abs() <= clustertime.Tolerance {
				votes++
			}
		}
		return votes
	}
	for _, clock := range clocks {
		if 2*countVotes(clock) > voters {
			t.hadMajority.Store(true)
			return clock, true
		}
	}
	possible := slices.DeleteFunc(slices.Clone(clocks), func(clock time.Time) bool { return stateTime.Sub(clock) > clustertime.Tolerance })
	if !t.hadMajority.Load() && len(clocks) > 1 && len(possible) > 0 {
		return slices.MinFunc(possible, time.Time.Compare), true
	}
	return held, len(clocks) > 1 && countVotes(held) > 0
}

// findTimeByNodes serves the only controller. A node reports CLOCK_OFF if its wall clock disagrees with the time that is held.
func (c *Control) findTimeByNodes() (time.Time, bool) {
	r, err := c.current()
	if err != nil {
		return time.Time{}, false
	}
	v, at := c.cfg.Replica.View(), time.Now()
	if _, heard, _ := r.nodes.CountSynced(v); heard == 0 {
		return time.Time{}, false
	}
	agree, disagree := 0, 0
	for n := range v.Nodes() {
		switch {
		case n.State != apiv1.NodeState_NODE_STATE_UP || r.nodes.SilenceOf(n, at) > liveness.TimingOf(v).Lease:
		case slices.ContainsFunc(n.Conditions, func(found *apiv1.Condition) bool { return found.Code == "CLOCK_OFF" }):
			disagree++
		default:
			agree++
		}
	}
	if disagree-1 > agree { // One node may be this very host, which cannot confirm its own clock.
		return at, true
	}
	return clustertime.Now(), agree > 0
}
