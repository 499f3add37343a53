package restore

import (
	"slices"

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
	warnPinsLost       = "pins may be lost, so --checkpoint-keep spares its checkpoints from before the restore; " +
		"pin what must stay, then run `muster checkpoint prune ID`"
	warnMayHaveRun = "it may have been released and run since the restored state; check its output before you release it"
)

// warnAfterRestore adds a warning to those of a job.
func (m *Manager) warnAfterRestore(s *apiv1.JobStatus, warning string) {
	if m.State.Level() < level.RestoreWarnings {
		return
	}
	const maxWarningsBytes = 1000 // Each further restore may add to them.
	if earlier := s.RestoreWarningMessage; earlier != "" && len(earlier) < maxWarningsBytes {
		warning = earlier + "; " + warning
	}
	s.RestoreWarningMessage = warning
}

// warnOfLostPins tells the jobs that delete their old checkpoints how to confirm the deletion of those from before a restore.
func (m *Manager) warnOfLostPins() {
	if m.State.Level() < level.OwnSaves {
		return
	}
	for _, job := range slices.Collect(m.State.ActiveJobs()) {
		mayHaveSaved := job.Status.Attempt > 0 || job.Status.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED
		if job.Spec.Checkpoint.GetKeep() > 0 && mayHaveSaved {
			m.ChangeJob(job, func(s *apiv1.JobStatus) { m.warnAfterRestore(s, warnPinsLost) })
		}
	}
}

// forbidRequeue takes an adopted job's right to be requeued.
func (m *Manager) forbidRequeue(spec *apiv1.JobSpec, s *apiv1.JobStatus, warning string) {
	if spec.Requeue {
		m.warnAfterRestore(s, warning)
	}
	spec.Requeue, spec.Recovery = false, nil
}
