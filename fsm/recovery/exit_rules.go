package recovery

import (
	"fmt"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxExitRules bounds a list that goes to every node of the job.
const maxExitRules = 16

// isFailureCode is false for 0: a job that has succeeded is not diagnosed.
func isFailureCode(code uint32) bool { return 1 <= code && code <= 255 }

// checkExitRules says what is wrong with a job's rules by exit code; "" if nothing is.
func checkExitRules(spec *apiv1.JobSpec) string {
	rules := spec.GetRecovery().GetExitRules()
	if len(rules) > maxExitRules {
		return fmt.Sprintf("there are %d rules by exit code; at most %d are possible", len(rules), maxExitRules)
	}
	for i, r := range rules {
		overlaps := func(other *apiv1.ExitRule) bool {
			return r.FirstCode <= other.LastCode && other.FirstCode <= r.LastCode
		}
		switch {
		case !isFailureCode(r.FirstCode) || !isFailureCode(r.LastCode) || r.FirstCode > r.LastCode:
			return fmt.Sprintf("a rule has the exit codes %d to %d; use a rising range within 1 to 255", r.FirstCode, r.LastCode)
		case r.Action == actionNone || r.Tries > maxTries:
			return fmt.Sprintf("the rule for exit code %d needs an action, and at most %d tries", r.FirstCode, maxTries)
		case slices.ContainsFunc(rules[:i], overlaps):
			return fmt.Sprintf("the rule for the exit codes %d to %d overlaps with another; omit one of them", r.FirstCode, r.LastCode)
		case r.Action != actionFail && spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION:
			return "an interactive allocation has no program that could restart; submit a batch job"
		}
	}
	return ""
}

// checkExitCodes says what is wrong with a cluster's list of exit codes; "" if nothing is.
func checkExitCodes(codes []uint32) string {
	for i, code := range codes {
		if !isFailureCode(code) || slices.Contains(codes[:i], code) {
			return fmt.Sprintf("has the exit code %d; list codes from 1 to 255, each once", code)
		}
	}
	return ""
}
