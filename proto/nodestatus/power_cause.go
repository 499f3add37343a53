package nodestatus

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DescribePowerCause says why a pool's node was last requested or released; "" if it never was. power may be nil.
func DescribePowerCause(power *apiv1.NodePower) string {
	isReleased := power.GetState() == apiv1.PowerState_POWER_STATE_STOPPING || power.GetState() == apiv1.PowerState_POWER_STATE_DOWN
	switch cause := power.GetCause(); {
	case cause == apiv1.PowerCause_POWER_CAUSE_UNSPECIFIED:
		return ""
	case cause == apiv1.PowerCause_POWER_CAUSE_OPERATOR && isReleased:
		return "released by an operator"
	case cause == apiv1.PowerCause_POWER_CAUSE_OPERATOR && power.ReleaseWhenIdle:
		return "to be released for an operator"
	case cause == apiv1.PowerCause_POWER_CAUSE_REPLACEMENT && isReleased:
		return "released as faulty or lost"
	case cause == apiv1.PowerCause_POWER_CAUSE_JOB && power.JobId != 0:
		return fmt.Sprintf("requested for job %d", power.JobId)
	}
	return causeTexts[power.Cause]
}

var causeTexts = map[apiv1.PowerCause]string{
	apiv1.PowerCause_POWER_CAUSE_JOB:            "requested for a job",
	apiv1.PowerCause_POWER_CAUSE_RESERVATION:    "requested for a reservation",
	apiv1.PowerCause_POWER_CAUSE_MINIMUM:        "requested for the pool's minimum",
	apiv1.PowerCause_POWER_CAUSE_OPERATOR:       "requested by an operator",
	apiv1.PowerCause_POWER_CAUSE_IDLE:           "released as idle",
	apiv1.PowerCause_POWER_CAUSE_REQUEST_FAILED: "released because its request failed",
	apiv1.PowerCause_POWER_CAUSE_REPLACEMENT:    "requested as a replacement",
	apiv1.PowerCause_POWER_CAUSE_EVICTED:        "evicted",
	apiv1.PowerCause_POWER_CAUSE_MACHINE_CLOSED: "released from a cordoned, drained or dead machine",
}
