package protection

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
)

// WarnOfNodes adds to the answers what the job's nodes cannot see, with the remedy. p may be nil.
func WarnOfNodes(p *apiv1.Protection, v *state.View, job *apiv1.Job) {
	if p == nil {
		return
	}
	hangs, crash := p.Checks[apiv1.ProtectionCheck_QUESTION_HANGS-saves], p.Checks[apiv1.ProtectionCheck_QUESTION_CRASH-saves]
	hang := job.Spec.Recovery.GetHang()
	measuresWork := hang.GetNeedsTwoSignals() && hang.TimeoutS == 0
	a := v.Attempt(job.Id, job.Status.Attempt)
	if a.GetHidesExits() {
		addRisk(crash, "its first node cannot see how processes exit, so a training that is killed behind a pipe or without srun is "+
			"noticed only if it states its total or prints an error",
			"start the training directly with srun, or begin the script with: set -eo pipefail; muster doctor on that node names the cause")
	}
	for _, group := range a.GetPlacement().GetGroups() {
		for _, number := range group.Nodes {
			spec := v.Node(number).GetSpec()
			if remedy, isLimited := nodestatus.FindSpinRemedy(spec); isLimited && measuresWork {
				addRisk(hangs, fmt.Sprintf("node %s cannot tell a rank that waits for a GPU from one that computes", spec.Name),
					"set --hang-timeout, or have the site "+remedy)
			}
			if slices.Contains(spec.GetLimitations(), nodestatus.MemoryLimitation) {
				risk, remedy, _ := strings.Cut(nodestatus.MemoryLimitation, "; ")
				addRisk(crash, fmt.Sprintf("on node %s, %s", spec.Name, risk), "have the site "+remedy)
			}
		}
	}
}

// addRisk leaves a check alone that has a remedy already.
func addRisk(c *check, risk, remedy string) {
	if c.Remedy != "" {
		return
	}
	if c.Message != "" {
		c.Message += "; but "
	}
	c.Message, c.Remedy = c.Message+risk, remedy
}
