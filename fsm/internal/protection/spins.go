package protection

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
)

// WarnOfUnseenSpins adds a risk and its remedy to the answer about hangs, if one of the job's nodes cannot tell a rank that
// spins from one that computes. p may be nil.
func WarnOfUnseenSpins(p *apiv1.Protection, v *state.View, job *apiv1.Job) {
	if hang := job.Spec.Recovery.GetHang(); p == nil || !hang.GetNeedsTwoSignals() || hang.TimeoutS > 0 {
		return
	}
	c := p.Checks[apiv1.ProtectionCheck_QUESTION_HANGS-saves]
	if c.Answer == apiv1.ProtectionCheck_ANSWER_NO {
		return
	}
	for _, group := range v.Attempt(job.Id, job.Status.Attempt).GetPlacement().GetGroups() {
		for _, number := range group.Nodes {
			spec := v.Node(number).GetSpec()
			remedy, isLimited := nodestatus.FindSpinRemedy(spec)
			if !isLimited {
				continue
			}
			if c.Message != "" {
				c.Message += "; but "
			}
			c.Message += fmt.Sprintf("node %s cannot tell a rank that waits for a GPU from one that computes", spec.Name)
			c.Remedy = "set --hang-timeout, or have the site " + remedy
			return
		}
	}
}
