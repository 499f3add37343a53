package launch

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job without automatic recovery self-fences too, but only a fence delay after its node's deadline. docs/dev/leases.md has the rules.

// chooseFenceDelayMs returns Attempt.fence_delay_ms for a job that is placed now. The leader waits 17/15 of what a node waits, because
// the node's clock may be slow, and node_fail_after_s is the leader's time.
func chooseFenceDelayMs(v *state.View, spec *apiv1.JobSpec) uint32 {
	settings := v.Settings()
	if v.Level() < level.DelayedFencing || spec.AutomaticRecovery || settings.NodeFailNeedsProof {
		return 0
	}
	onNodeMs := int64(cmp.Or(settings.NodeFailAfterS, defaultNodeFailAfterS)) * 1000 * 15 / 17
	deadlineMs := int64(settings.LeaseMs) + int64(settings.FenceWindowMs)
	return uint32(max(onNodeMs-deadlineMs, deadlineMs)) // A supervisor needs a part of the delay to ask the witnesses.
}

// defaultNodeFailAfterS is the default of Slurm's SlurmdTimeout.
const defaultNodeFailAfterS = 300
