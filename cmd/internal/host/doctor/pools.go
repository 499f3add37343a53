package doctor

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func checkPools(c *check, answer *apiv1.ListPoolsResponse, err error) string {
	if err != nil {
		c.warn("cannot read the pools: "+err.Error(), "run `muster pools`")
	}
	for _, summary := range answer.GetPools() {
		if summary.BackingOff {
			c.add(summary.Pool.Name, Warning, "backs off: "+summary.Status.FailureMessage, "see `muster pools` and docs/operator/pools.md")
		}
		if limitation := summary.Status.GetLimitationMessage(); limitation != "" {
			c.add(summary.Pool.Name, Warning, limitation, "set the chart's followCordons, or run `muster nodes drain` with each `kubectl cordon`")
		}
	}
	for _, machine := range answer.GetDrainedMachines() {
		c.add(machine.Name, Warning, "drained, so it gets no pods: "+machine.Message, "repair it, then run `muster pools resume MACHINE`")
	}
	return fmt.Sprintf("%d configured, and none backs off", len(answer.GetPools()))
}
