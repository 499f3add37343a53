package liveness

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// PowerFenceTimeout is the time limit of one call of the site's power fence.
func PowerFenceTimeout(v *fsm.View) time.Duration {
	return time.Duration(v.Settings().GetPowerFenceTimeoutS()) * time.Second
}

// DueForPowerFence returns, by number, the silent nodes that have yet to confirm the cleanup of ended work. A node on which other work
// runs must be lost first. In a mass outage it may be the controllers that are cut off, so a node must also have self-fenced.
func (t *Tracker) DueForPowerFence(v *fsm.View, at time.Time) []*apiv1.Node {
	lease, isMassOutage := TimingOf(v).Lease, t.IsMassOutage()
	due := map[uint32]*apiv1.Node{}
	for a := range v.LiveAttempts() {
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDING && len(a.Leftovers) == 0 {
			continue
		}
		for _, number := range a.Unaccounted {
			n := v.Node(number)
			if n == nil || t.SilenceOf(n, at) <= lease || IsLiveOn(a, number) || isMassOutage && !t.hasSelfFenced(n) {
				continue
			}
			if !isUp(n) || !RunsWork(v, number) {
				due[number] = n
			}
		}
	}
	return slices.SortedFunc(maps.Values(due), func(a, b *apiv1.Node) int { return cmp.Compare(a.Number, b.Number) })
}

func (t *Tracker) hasSelfFenced(n *apiv1.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.recordOf(n)
	return r.selfFencedAt.After(r.granted)
}

// PowerFenceReturned notes that a call of the power fence has returned, with or without success.
func (t *Tracker) PowerFenceReturned(n *apiv1.Node, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recordOf(n).powerFenced = at
}

// awaitsPowerFence reports whether self-fencing does not confirm cleanup on a node yet. A paused machine cannot self-fence, so the
// power fence gets one try first. The wait is bounded, because calls queue up when a rack fails.
func (t *Tracker) awaitsPowerFence(v *fsm.View, n *apiv1.Node, at time.Time) bool {
	if v.Settings().GetPowerFence() == "" || isUp(n) && runsWorkThatOutlivesSilence(v, n.Number) {
		return false
	}
	timing := TimingOf(v)
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.recordOf(n)
	isSilent, wasTried := at.Sub(r.heard) > timing.Lease, r.powerFenced.After(r.heard)
	if r.selfFencedAt.Before(r.granted) {
		r.selfFencedAt = at
	}
	return isSilent && !wasTried && at.Sub(r.selfFencedAt) < PowerFenceTimeout(v)
}

// IsLive reports whether an attempt prepares or runs.
func IsLive(a *apiv1.Attempt) bool {
	return a.State == apiv1.AttemptState_ATTEMPT_STATE_PREPARING || a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING
}

// IsLiveOn reports whether an attempt has not ended and has a node in its present placement.
func IsLiveOn(a *apiv1.Attempt, node uint32) bool {
	return IsLive(a) && !slices.Contains(a.Membership.GetVacant(), node) && slices.ContainsFunc(a.Placement.GetGroups(), func(g *apiv1.NodeGroup) bool { return slices.Contains(g.Nodes, node) })
}

// RunsOn reports whether an attempt has started on a node and has not ended. One that only prepares loses nothing in a power-off.
func RunsOn(a *apiv1.Attempt, node uint32) bool {
	return a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING && IsLiveOn(a, node)
}

// RunsWork reports whether any attempt runs on a node.
func RunsWork(v *fsm.View, node uint32) bool {
	for a := range v.NodeAttempts(node) {
		if RunsOn(a, node) {
			return true
		}
	}
	return false
}

func runsWorkThatOutlivesSilence(v *fsm.View, node uint32) bool {
	for a := range v.NodeAttempts(node) {
		if !selfFences(v, a) && RunsOn(a, node) {
			return true
		}
	}
	return false
}
