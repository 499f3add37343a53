// Package adoption defines the node condition by which an agent says that it runs work which a settled restore has not adopted yet.
//
// The condition takes all CPUs of the node out of use, because the controllers count the devices of that work as free. It neither
// drains the node nor ends work.
//
// It is not meant for other programs.
package adoption

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

const (
	// Code is the code of the condition.
	Code = "AWAITS_ADOPTION"
	// Wait is how long a node keeps work that is not adopted, and how long a pool's unknown machines are left alone. An operator needs
	// the time to read the alarm and to point the missing nodes to the controllers.
	Wait = 30 * time.Minute
)

// Condition returns the condition of a node with the given number of CPUs, which ends the jobs at the deadline.
func Condition(owner string, cpus uint32, jobs []uint32, deadline time.Time) *apiv1.Condition {
	return &apiv1.Condition{
		Owner: owner, Code: Code, Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED, CpuMask: outage.Condition(cpus).CpuMask,
		Reason:  fmt.Sprintf("jobs from before the restore run here and are not adopted yet: %v", jobs),
		Clears:  "when they are adopted or ended; see `muster cluster status`",
		Expires: timestamppb.New(deadline),
	}
}

// Find returns the condition if the node has it, and nil otherwise. node may be nil.
func Find(node *apiv1.Node) *apiv1.Condition {
	conditions := node.GetConditions()
	if i := slices.IndexFunc(conditions, func(c *apiv1.Condition) bool { return c.GetCode() == Code }); i >= 0 {
		return conditions[i]
	}
	return nil
}
