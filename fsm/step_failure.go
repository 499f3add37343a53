package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/level"
)

// restartWithoutNode ends a running attempt as a hardware failure, because a node could not prepare one of its steps. Otherwise the
// script would turn the node's fault into an error of the job. That is left to the script if the job does not recover automatically.
// An attempt that was given notice ends as the notice says.
func (m *Machine) restartWithoutNode(a *apiv1.Attempt, node uint32, sentence string) {
	spec := m.s.Job(a.JobId).Spec
	if m.s.Level() < level.StepFailureRecovery || !spec.AutomaticRecovery || NoticeOf(a) != nil {
		return
	}
	m.finishAttempt(a, ending{class: classHardware, fault: node, sentence: sentence})
}
