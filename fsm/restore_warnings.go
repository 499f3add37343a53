package fsm

import (
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// What a restore could not keep of a job that it has not held.
const (
	warnScriptLost = "it cannot be requeued, because its script or environment is lost; submit it again if it fails"
	warnInputsLost = "it cannot be requeued, because outputs of its dependencies are lost; submit it again if it fails"
	warnUnverified = "it cannot be requeued, because the restored state would refuse it from its first node; " +
		"check it, then run `scontrol update JobId=ID Requeue=1`"
	warnEvaluationLost = "its checkpoints are no longer evaluated, because the script of --evaluate is lost"
	warnElementsLost   = "only the running elements of its array are kept; submit the others again"
	warnMayHaveRun     = "it may have been released and run since the restored state; check its output before you release it"
)

// warnAfterRestore adds a warning to those of a job.
func (m *Machine) warnAfterRestore(s *apiv1.JobStatus, warning string) {
	if m.s.Level() < level.RestoreWarnings {
		return
	}
	const maxWarningsBytes = 1000 // Each further restore may add to them.
	if earlier := s.RestoreWarningMessage; earlier != "" && len(earlier) < maxWarningsBytes {
		warning = earlier + "; " + warning
	}
	s.RestoreWarningMessage = warning
}

// forbidRequeue takes an adopted job's right to be requeued.
func (m *Machine) forbidRequeue(spec *apiv1.JobSpec, s *apiv1.JobStatus, warning string) {
	if spec.Requeue {
		m.warnAfterRestore(s, warning)
	}
	spec.Requeue, spec.Recovery = false, nil
}
