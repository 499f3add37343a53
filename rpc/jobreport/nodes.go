package jobreport

import (
	"fmt"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

// Outcome names why an attempt ended: its failure class, or "restart", "resize" or "replacement" if it restarted for its own sake. It is empty if
// the attempt did not fail.
func Outcome(attempt *apiv1.Attempt) string {
	if isRestartedOnRequest(attempt) {
		return "restart"
	}
	if attempt.StorageFault != nil {
		return "storage"
	}
	cause := attempt.Notice.GetCause()
	isOwnRestart := cause == apiv1.NoticeCause_NOTICE_CAUSE_RESIZE || cause == apiv1.NoticeCause_NOTICE_CAUSE_REPLACEMENT
	if attempt.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION && isOwnRestart {
		return optionWord(cause.String(), "NOTICE_CAUSE_")
	}
	return className(attempt.Failure)
}

func isRestartedOnRequest(attempt *apiv1.Attempt) bool {
	return attempt.Restart != nil && attempt.Failure == apiv1.FailureClass_FAILURE_CLASS_REQUEUED
}

// NodeChange says why a node left or joined a running attempt, and what followed.
func NodeChange(c *apiv1.NodeChange) string {
	switch {
	case c.Slot == nil && c.Cause == apiv1.NodeChange_CAUSE_FAILED:
		return c.Message + "; the job continues without it"
	case c.Slot == nil:
		return c.Message
	case c.Replacement == "":
		return c.Message + "; no replacement yet"
	case c.RestartTime == nil:
		return c.Message + "; replaced by " + c.Replacement
	}
	unit := "group"
	if c.Component != nil {
		unit = "replica"
	}
	return fmt.Sprintf("%s; replaced by %s, and its %s restarted after %v", c.Message, c.Replacement, unit, RestartedAfter(c.FaultTime, c.Time, c.RestartTime))
}

// Warnings returns what is wrong with an attempt, or was when it ended.
func Warnings(attempt *apiv1.Attempt) (warnings []string) {
	for _, w := range attempt.Warnings {
		warnings = append(warnings, w.Message)
	}
	if silence := attempt.Watch.GetWarningMessage(); silence != "" {
		warnings = append(warnings, silence)
	}
	for _, finding := range attempt.Findings {
		if finding.Response == policy.Warn {
			warnings = append(warnings, fmt.Sprintf("Muster has not acted on %s: %s", policy.RowOf(finding.Kind).Name, finding.Message))
		}
	}
	if attempt.UnusedCheckpointStep != nil {
		warnings = append(warnings, resumecheck.DescribeUnused(attempt.GetUnusedCheckpointStep()))
	}
	var slow []string
	for _, s := range attempt.Observations.GetStragglers() {
		slow = append(slow, fmt.Sprintf("%s (rank %d) by %d %%", s.Node, s.Rank, s.ExcessPercent))
	}
	if len(slow) > 0 {
		warnings = append(warnings, "stragglers compute longer than the median node: "+strings.Join(slow, ", "))
	}
	if since := attempt.Observations.GetGpusIdleSince(); since != nil {
		warnings = append(warnings, "all GPUs have been idle since "+since.AsTime().Format("2006-01-02 15:04 UTC"))
	}
	if vacant := len(attempt.Membership.GetVacant()); vacant > 0 && attempt.EndTime == nil {
		warnings = append(warnings, fmt.Sprintf("replica groups are stopped until they have replacements; nodes missing: %d", vacant))
	}
	for _, group := range attempt.StoppedGroups {
		warnings = append(warnings, fmt.Sprintf("replica group %d is down: %s", group.Index, group.Message))
	}
	for _, report := range attempt.Membership.GetReported() {
		if attempt.EndTime == nil {
			warnings = append(warnings, report.Message+"; the job has not left it yet")
		}
	}
	return warnings
}
