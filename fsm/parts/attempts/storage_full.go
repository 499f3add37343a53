package attempts

import (
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Full storage and exceeded quotas. Commands carry StorageFault.needed_bytes only from level.OutlastedOutages on, which
// gates everything in this file.

const (
	// A job that starts and runs out of space again pauses twice as long each time, between these bounds.
	firstFullPauseS, longestFullPauseS = 15, 1800
	// maxUnconfirmedShortages is how often in a row a program's own word counts that it lacks space: for about five hours.
	maxUnconfirmedShortages = 16
)

// countShortagesBefore counts the earlier attempts that have run out of space since the job last saved.
func countShortagesBefore(v *state.View, a *apiv1.Attempt) (count int) {
	var lastSaving uint32
	for _, c := range v.Ledger(a.JobId) {
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE {
			lastSaving = max(lastSaving, c.Fence.GetAttempt())
		}
	}
	for before := range v.Attempts(a.JobId) {
		if before.Number >= lastSaving && records.IsShortage(before.StorageFault) {
			count++
		}
	}
	return count
}

// pauseForSpace returns the seconds that a job waits at least after an attempt has run out of space. isBelieved is false
// if the failure is to count as the program's own.
func (m *Manager) pauseForSpace(a *apiv1.Attempt, fault *apiv1.StorageFault) (pauseS int64, isBelieved bool) {
	earlier, isConfirmed := countShortagesBefore(m.View(), a), fault.Code != ""
	if isConfirmed && earlier == 0 {
		return 0, true // The node tells when there is space.
	}
	pauseS = min(int64(firstFullPauseS)<<min(earlier, maxUnconfirmedShortages), longestFullPauseS)
	return pauseS, isConfirmed || earlier < maxUnconfirmedShortages
}
