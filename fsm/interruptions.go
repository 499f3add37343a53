package fsm

import (
	"github.com/muster-hpc/muster/fsm/notify"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// noteRecovery records that an interrupted job trains again, if its attempt has got that far. It is called when the
// attempt reports progress or saves, and when the leader has it reviewed.
func noteRecovery(m *Machine, jobID, attempt uint32) {
	if recovered := notify.FindRecovery(m.tx(), m.s.Attempt(jobID, attempt)); recovered != nil {
		m.changeJob(m.s.Job(jobID), func(s *apiv1.JobStatus) { s.Interruptions = recovered })
	}
}
