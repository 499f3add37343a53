package ui

import (
	"cmp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// reasonNames has the reasons whose enum names do not read as words.
var reasonNames = map[apiv1.WaitReason]string{
	apiv1.WaitReason_WAIT_REASON_UNSPECIFIED:          "Not scheduled yet",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER:        "Held by user",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN:       "Held by operator",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE:     "Held after restore",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:    "Held after failures",
	apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL:   "Nodes unavailable",
	apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT: "Array throttle",
	apiv1.WaitReason_WAIT_REASON_QOS_LIMIT:            "QOS limit",
}

// ReasonName returns the reason why a job waits or has ended, in words.
func ReasonName(reason apiv1.WaitReason) string {
	return cmp.Or(reasonNames[reason], EnumWords(reason.String(), "WAIT_REASON_"))
}

// IsHold reports whether a pending job with this reason waits to be released.
func IsHold(reason apiv1.WaitReason) bool {
	switch reason {
	case apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER, apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN, apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE,
		apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:
		return true
	}
	return false
}
