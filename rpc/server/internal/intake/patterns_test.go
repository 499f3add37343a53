package intake

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestOnlyCostlyPatternsAreRefused(t *testing.T) {
	for pattern, isCostly := range map[string]bool{
		strings.Repeat(".{1,999}", 20) + "FATAL": true,
		"((abcdef){30}){30}":                     true,
		strings.Repeat("CUDA error|", 90) + "x":  false,
		`step (?P<step>\d{1,9}).{0,200}loss`:     false,
	} {
		for _, hang := range []*apiv1.HangDetection{{ProgressPattern: pattern}, {FailurePattern: pattern}} {
			if err := CheckPatterns(&apiv1.RecoveryPolicy{Hang: hang}); (err != nil) != isCostly {
				t.Errorf("%v: %v", hang, err)
			}
		}
	}
}
