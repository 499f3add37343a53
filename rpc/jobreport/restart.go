package jobreport

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// RestartWait completes "The job restarts". It promises a save only if the running code has made one at an earlier notice.
func RestartWait(protection *apiv1.Protection, within string) string {
	switch check := FindCheck(protection, apiv1.ProtectionCheck_QUESTION_NOTICE); check.GetAnswer() {
	case apiv1.ProtectionCheck_ANSWER_YES:
		return fmt.Sprintf(" when it has saved, or in %s", within)
	case apiv1.ProtectionCheck_ANSWER_NO:
		return fmt.Sprintf(" within %s; it did not save and exit at its last notice, so it may lose work; %s", within, check.Remedy)
	default:
		return fmt.Sprintf(" when it exits, or in %s; it has not yet been seen to save at a notice", within)
	}
}

// Rollback is what a restart from the save of a step would do.
type Rollback struct {
	// Save is the entry as the ledger has it.
	Save *apiv1.Checkpoint
	// Lost is the training that would be given up.
	Lost time.Duration
}

// Rollbacks returns one choice for each step from which a job can be restarted. Those of its present branch come first.
func Rollbacks(job *apiv1.GetJobResponse, ledger []*apiv1.Checkpoint, now time.Time) (choices []Rollback) {
	byPath, isListed := map[string]*apiv1.Checkpoint{}, map[uint64]bool{}
	for _, c := range ledger {
		byPath[c.Path] = c
	}
	for _, target := range checkpoint.RollbackTargets(ledger, job.Job.Spec.Checkpoint) {
		if !isListed[target.Step] {
			isListed[target.Step] = true
			choices = append(choices, Rollback{Save: byPath[target.Path], Lost: WorkSince(job.Attempts, checkpoint.Point(target), now)})
		}
	}
	return choices
}

// WorkSince returns the training that a job has done after a save; nil is the beginning.
func WorkSince(attempts []*apiv1.Attempt, save *apiv1.ResumePoint, now time.Time) time.Duration {
	for _, a := range slices.Backward(attempts) {
		if a.StartTime == nil {
			continue
		}
		if end := cmp.Or(a.FaultTime, a.EndTime); end != nil {
			now = end.AsTime()
		}
		break
	}
	return checkpoint.LostWork(attempts, save, now)
}

// Doubt says why a job should not go on from the save; empty if nothing speaks against it.
func (r Rollback) Doubt() string {
	switch c := r.Save; {
	case c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN:
		return "its weights are NaN"
	case c.Abandoned:
		return "an earlier rollback has abandoned it (" + c.SkipMessage + ")"
	case c.Skipped:
		return "Muster has skipped it (" + c.SkipMessage + ")"
	}
	return ""
}

// RollbackCaveat says what a rollback needs of the program; empty if Muster hides or names the save for it.
func RollbackCaveat(spec *apiv1.JobSpec) string {
	setsAside := len(spec.Checkpoint.GetDirectories()) > 0 && policy.Acts(spec, policy.BadSave)
	if len(spec.Checkpoint.GetResumeArgs()) > 0 || setsAside {
		return ""
	}
	return "the job has no --resume-args; its program must load $MUSTER_CHECKPOINT_PATH, not the newest checkpoint that it finds"
}
