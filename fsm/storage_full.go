package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Full storage and exceeded quotas. Commands carry StorageFault.needed_bytes only from level.OutlastedOutages on, which
// gates everything in this file.

const (
	interventionFullStorage = apiv1.Intervention_KIND_FULL_STORAGE

	// A job that starts and runs out of space again pauses twice as long each time, between these bounds.
	firstFullPauseS, longestFullPauseS = 15, 1800
	// maxUnconfirmedShortages is how often in a row a program's own word counts that it lacks space: for about five hours.
	maxUnconfirmedShortages = 16
)

// isShortage reports whether a fault, which may be nil, is a lack of space.
func isShortage(fault *apiv1.StorageFault) bool { return fault.GetNeededBytes() > 0 }

// countShortagesBefore counts the earlier attempts that have run out of space since the job last saved.
func countShortagesBefore(v *View, a *apiv1.Attempt) (count int) {
	var lastSaving uint32
	for _, c := range v.Ledger(a.JobId) {
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			lastSaving = max(lastSaving, c.Fence.GetAttempt())
		}
	}
	for before := range v.Attempts(a.JobId) {
		if before.Number >= lastSaving && isShortage(before.StorageFault) {
			count++
		}
	}
	return count
}

// pauseForSpace returns the seconds that a job waits at least after an attempt has run out of space. isBelieved is false
// if the failure is to count as the program's own.
func (m *Machine) pauseForSpace(a *apiv1.Attempt, fault *apiv1.StorageFault) (pauseS int64, isBelieved bool) {
	earlier, isConfirmed := countShortagesBefore(&m.s.View, a), fault.Code != ""
	if isConfirmed && earlier == 0 {
		return 0, true // The node tells when there is space.
	}
	pauseS = min(int64(firstFullPauseS)<<min(earlier, maxUnconfirmedShortages), longestFullPauseS)
	return pauseS, isConfirmed || earlier < maxUnconfirmedShortages
}

// followFullStorage asks for a person while a job waits for space, which seldom comes by itself. It does so only after
// the cleanup, which may need a person for another reason.
func followFullStorage(v *View, s *apiv1.JobStatus) {
	waitsForSpace := isShortage(s.StorageFault) && s.StorageFailures > 0 && s.Held == 0 && s.EndTime == nil
	switch {
	case !waitsForSpace && s.Intervention.GetKind() == interventionFullStorage:
		s.Intervention = nil
	case waitsForSpace && s.Intervention == nil && s.State == jobPending && !s.Completing:
		s.Intervention = &apiv1.Intervention{
			Kind: interventionFullStorage, Time: v.Now(),
			Message: "stopped because " + s.StorageFault.Message + "; free some space or raise the quota, and it restarts by itself",
		}
	}
}
