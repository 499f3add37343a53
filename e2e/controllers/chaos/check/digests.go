package check

import (
	"strings"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// checkEqualDigests checks G8: controllers have the same digest at the same revision. A controller that notices a difference stops
// answering, so its quarantine counts too.
func checkEqualDigests(r history.Record) Result {
	result := Result{Property: EqualDigests, Unit: "comparisons of two controllers at one revision"}
	firstAt := map[string]history.Digest{}
	for _, digest := range r.Digests {
		first, exists := firstAt[digest.Revision]
		if !exists {
			firstAt[digest.Revision] = digest
			continue
		}
		if first.Controller != digest.Controller {
			result.Checked++
		}
		if first.Value != digest.Value {
			result.addViolation("at revision %s, %s has digest %s and %s has %s", digest.Revision, first.Controller, first.Value, digest.Controller, digest.Value)
		}
	}
	for _, quarantine := range r.Quarantines {
		if strings.Contains(quarantine.Message, "digest") {
			result.addViolation("%s stopped serving: %s", quarantine.Controller, quarantine.Message)
		}
	}
	return result
}
