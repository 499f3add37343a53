package control

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// A node becomes a straggler at stragglerPercent above the median, and stays one down to recoveredPercent.
	stragglerPercent, recoveredPercent = 5, 3
	// leastCompared nodes make a median. Of two, either may be the odd one.
	leastCompared = 3
	// maxStragglers bounds a job's status. With more, the ranks' work is uneven.
	maxStragglers = 16
	// stragglerPause bounds the log entries of one attempt.
	stragglerPause = time.Minute
	// activityEvery is the least time between two comparisons.
	activityEvery = time.Second
)

// beginActivity begins the control loop that compares the nodes of running attempts. Their measurements come with each Sync and stay in
// memory; only a change of the result is logged. It looks once in a lease, by when every node has reported to a new leader.
func (r *leaderTerm) beginActivity() step {
	var looked time.Time
	return func(v *fsm.View, at time.Time) (commands []*logv1.Command) {
		if looked.IsZero() {
			looked = at.Add(-activityEvery)
		}
		lease := time.Duration(v.Settings().GetLeaseMs()) * time.Millisecond
		if at.Sub(looked).Abs() < lease {
			return nil
		}
		looked = at
		for _, observe := range observeAttempts(v, r.nodes.Activities(), at) {
			commands = append(commands, &logv1.Command{Op: &logv1.Command_ObserveAttempt{ObserveAttempt: observe}})
		}
		return commands
	}
}

// nodeActivities are those of one attempt, by node number.
type nodeActivities map[uint32]*nodev1.Activity

// observeAttempts returns a command for each attempt whose observations are out of date.
func observeAttempts(v *fsm.View, byNode map[uint32][]*nodev1.Activity, at time.Time) (commands []*logv1.ObserveAttempt) {
	byAttempt := map[workKey]nodeActivities{}
	for node, activities := range byNode {
		for _, activity := range activities {
			key := workKey{job: activity.JobId, attempt: activity.Attempt}
			if byAttempt[key] == nil {
				byAttempt[key] = nodeActivities{}
			}
			byAttempt[key][node] = activity
		}
	}
	for a := range v.LiveAttempts() {
		activities := byAttempt[workKey{job: a.JobId, attempt: a.Number}]
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || activities == nil && a.Observations == nil {
			continue
		}
		found := &logv1.ObserveAttempt{JobId: a.JobId, Fence: a.Fence, Stragglers: activities.findStragglers(v, a), GpusIdleS: activities.gpusIdleS(a)}
		flags, cancels := recovery.JudgeIdleGPUs(v.Settings(), v.Job(a.JobId), a, found.GpusIdleS)
		hasIdleNews := cancels || flags != (a.Observations.GetGpusIdleSince() != nil)
		isPausing := a.Observations != nil && at.Sub(a.Observations.Time.AsTime()) < stragglerPause
		if hasIdleNews || !isPausing && !slices.EqualFunc(found.Stragglers, a.Observations.GetStragglers(), isSimilarStraggler) {
			commands = append(commands, found)
		}
	}
	return commands
}

func isSimilarStraggler(a, b *apiv1.Straggler) bool {
	return a.Node == b.Node && 2*uint64(max(a.ExcessPercent, b.ExcessPercent)) <= 3*uint64(min(a.ExcessPercent, b.ExcessPercent))
}

// findStragglers compares compute times. Synchronous ranks finish their steps together, so the time between steps says nothing.
func (activities nodeActivities) findStragglers(v *fsm.View, a *apiv1.Attempt) (stragglers []*apiv1.Straggler) {
	nodes := slices.DeleteFunc(shape.Nodes(a.Placement), func(n uint32) bool { return activities[n].GetBusyUs() == 0 })
	if len(nodes) < leastCompared {
		return nil
	}
	slices.SortStableFunc(nodes, func(x, y uint32) int { return cmp.Compare(activities[y].BusyUs, activities[x].BusyUs) })
	median := float64(activities[nodes[len(nodes)/2]].BusyUs)
	for _, node := range nodes[:min(len(nodes), maxStragglers)] {
		name, excess := v.Node(node).Spec.Name, math.Round(100*(float64(activities[node].BusyUs)/median-1))
		isKnown := slices.ContainsFunc(a.Observations.GetStragglers(), func(s *apiv1.Straggler) bool { return s.Node == name })
		if excess >= stragglerPercent || isKnown && excess >= recoveredPercent {
			stragglers = append(stragglers, &apiv1.Straggler{Node: name, Rank: activities[node].Rank, ExcessPercent: uint32(min(excess, math.MaxUint32))})
		}
	}
	return stragglers
}

// gpusIdleS returns for how long every GPU of an attempt has been idle; 0 if it has none.
func (activities nodeActivities) gpusIdleS(a *apiv1.Attempt) uint32 {
	var times []uint32
	for _, g := range a.Placement.Groups {
		if shape.Count(g.GpuMask) == 0 {
			continue
		}
		for _, node := range g.Nodes {
			times = append(times, activities[node].GetGpusIdleS())
		}
	}
	if len(times) == 0 {
		return 0
	}
	return slices.Min(times)
}
