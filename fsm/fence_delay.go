package fsm

import (
	"cmp"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job without automatic recovery self-fences too, but only a fence delay after its node's deadline. docs/dev/leases.md has the rules.

// defaultNodeFailAfterS is the default of Slurm's SlurmdTimeout.
const defaultNodeFailAfterS = 300

// chooseFenceDelayMs returns Attempt.fence_delay_ms for a job that is placed now. The leader waits 17/15 of what a node waits, because
// the node's clock may be slow, and node_fail_after_s is the leader's time.
func chooseFenceDelayMs(v *View, spec *apiv1.JobSpec) uint32 {
	settings := v.Settings()
	if v.Level() < level.DelayedFencing || spec.AutomaticRecovery || settings.NodeFailNeedsProof {
		return 0
	}
	onNodeMs := int64(cmp.Or(settings.NodeFailAfterS, defaultNodeFailAfterS)) * 1000 * 15 / 17
	deadlineMs := int64(settings.LeaseMs) + int64(settings.FenceWindowMs)
	return uint32(max(onNodeMs-deadlineMs, deadlineMs)) // A supervisor needs a part of the delay to ask the witnesses.
}

// FenceDelayOn returns how long after a node's fencing deadline an attempt without automatic recovery self-fences there. It is 0 if
// the attempt never does, which includes that an agent without this ability may have started some of its tasks.
func FenceDelayOn(a *apiv1.Attempt, n *apiv1.Node) time.Duration {
	since := n.GetDelaysFencingSince()
	if since == nil || !records.Later(a.PlaceTime, since) {
		return 0
	}
	return time.Duration(a.FenceDelayMs) * time.Millisecond
}

// noteFenceDelaySupport keeps Node.delays_fencing_since true after a join. No join has the ability below level.DelayedFencing.
func (m *Machine) noteFenceDelaySupport(n *apiv1.Node) {
	switch wasSupported := n.DelaysFencingSince != nil; {
	case n.Spec.DelaysFencing && !wasSupported:
		m.changeNode(n, func(n *apiv1.Node) { n.DelaysFencingSince = m.now() })
	case !n.Spec.DelaysFencing && wasSupported:
		m.changeNode(n, func(n *apiv1.Node) { n.DelaysFencingSince = nil })
	}
}
