package intake

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// CheckPatterns refuses patterns that are costly to compile and to match. Their other faults are left to the state machine.
func CheckPatterns(recovery *apiv1.RecoveryPolicy) error {
	for _, text := range [...]string{recovery.GetHang().GetProgressPattern(), recovery.GetHang().GetFailurePattern()} {
		if text == "" || len(text) > policy.MaxPatternBytes {
			continue
		}
		if err := policy.CheckPatternCost(text); err != nil {
			return Malformed("recovery.hang", "%v", err)
		}
	}
	return nil
}
