package totals

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func keepsTotalsOf(v *state.View, class apiv1.FailureClass) bool {
	return v.Level() >= level.RecoveryTotals && slices.Contains(recovery.CountedClasses(), class)
}

// CountFailure counts the end of an attempt.
func CountFailure(tx txn.Tx, class apiv1.FailureClass) {
	if keepsTotalsOf(tx.View(), class) {
		putRecoveryTotals(tx, recovery.AddFailure(tx.State.RecoveryTotals(class), class))
	}
}

// CountRecovery counts the start of an attempt as a recovery if the job's previous run failed and was restarted.
// Failed launches in between are part of that one recovery.
func CountRecovery(tx txn.Tx, started *apiv1.Attempt) {
	failed := lastStartedBefore(tx.View(), started)
	if failed.GetFinalState() != apiv1.JobState_JOB_STATE_PENDING || !keepsTotalsOf(tx.View(), failed.Failure) {
		return
	}
	failedAt := cmp.Or(failed.FaultTime, failed.EndTime)
	durationMs := max(0, started.StartTime.AsTime().Sub(failedAt.AsTime()).Milliseconds())
	putRecoveryTotals(tx, recovery.AddRecovery(tx.State.RecoveryTotals(failed.Failure), failed.Failure, uint64(durationMs)))
}

// lastStartedBefore returns the newest earlier attempt of the same job that was started, or nil.
func lastStartedBefore(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	for number := a.Number - 1; number > 0; number-- {
		earlier := v.Attempt(a.JobId, number)
		if earlier == nil || earlier.StartTime != nil {
			return earlier
		}
	}
	return nil
}

func putRecoveryTotals(tx txn.Tx, totals *logv1.RecoveryTotals) {
	tx.State.PutEntry(&logv1.Entry{
		Key: state.RecoveryTotalsKey(totals.Failure), Revision: tx.Revision, Item: &logv1.Entry_RecoveryTotals{RecoveryTotals: totals},
	})
}
