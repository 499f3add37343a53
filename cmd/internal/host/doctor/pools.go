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
	}
	return fmt.Sprintf("%d configured, and none backs off", len(answer.GetPools()))
}
