package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// directoryCodes are the conditions by which an agent says that it cannot use its own directory.
var directoryCodes = []string{"DATA_DIR_HUNG", "DATA_DIR_NOEXEC", "DATA_DIR_READ_ONLY", "SPOOL_FULL"}

// hasUnusableDirectory reports whether a node would fail every job. That is no check gone wrong, so the cap on drains does not apply.
func hasUnusableDirectory(v *View, n *apiv1.Node) bool {
	return v.Level() >= level.UnusableDirectories && slices.ContainsFunc(n.Conditions, func(c *apiv1.Condition) bool {
		return c.Owner == "agent" && slices.Contains(directoryCodes, c.Code) && c.Severity == conditionFailed && !c.Waived
	})
}

// requeueIfScriptUnusable ends an attempt as a failed launch if its first node could not execute the batch script from its directory.
func (m *Machine) requeueIfScriptUnusable(n *apiv1.Node, line *logv1.TaskReport, e *logv1.StepEnded) {
	if !e.ScriptUnusable || e.StepId != BatchStep {
		return
	}
	if a := m.attemptOf(line.JobId, line.Fence); a.GetState() == attemptRunning && a.Placement.Groups[0].Nodes[0] == n.Number {
		m.finishAttempt(a, ending{class: classLaunch, fault: n.Number, sentence: fmt.Sprintf("node %s: %s", n.Spec.Name, e.Sentence)})
	}
}
