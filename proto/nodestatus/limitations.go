package nodestatus

import (
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// SpinLimitation begins the limitation of a node whose agent may not profile the threads of jobs. The remedy follows it.
const SpinLimitation = "a hang in which a rank spins, as it does while it waits for a GPU, is ended only at the limit busy-silence; "

// MemoryLimitation is that of a node whose agent dies with a job that runs out of memory.
const MemoryLimitation = "a job that runs out of memory ends the whole pod, which counts as a failed node; " +
	"set singleProcessOOMKill in the kubelet's configuration"

// FindSpinRemedy returns what helps against a node's SpinLimitation, if it has that.
func FindSpinRemedy(spec *apiv1.NodeSpec) (remedy string, isLimited bool) {
	at := slices.IndexFunc(spec.GetLimitations(), func(l string) bool { return strings.HasPrefix(l, SpinLimitation) })
	if at < 0 {
		return "", false
	}
	return strings.TrimPrefix(spec.Limitations[at], SpinLimitation), true
}
