package totals

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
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

// AddUsage adds seconds of use to the account and the qualities of service of a job; it reports whether there was any to which it could be added.
func AddUsage(tx txn.Tx, job *apiv1.Job, use tally.Use, seconds int64) bool {
	who := tx.State.Sums().SubjectOf(job)
	known := quota.AccountOf(tx.View(), who.Account) != nil
	if known {
		price := priority.PriceIn(tx.State.Settings(), tx.State.Partition(job.Status.Partition), use)
		if q := quota.QosOf(tx.View(), who.Qos); q != nil && q.UsageFactor != nil {
			price = price * uint64(*q.UsageFactor) / 1000
		}
		addToEntry(tx, who.Account+"/"+who.User, &apiv1.Usage{Account: who.Account, User: who.User}, use, price, seconds)
	}
	for _, qos := range []string{who.Qos, who.PartitionQos} {
		if quota.QosOf(tx.View(), qos) != nil {
			addToEntry(tx, accounts.QosUsage+"/"+qos, &apiv1.Usage{Qos: qos}, use, 0, seconds)
			known = true
		}
	}
	return known
}

func addToEntry(tx txn.Tx, name string, first *apiv1.Usage, use tally.Use, price uint64, seconds int64) {
	key := state.EntryUsage.Key(name)
	old := cmp.Or(tx.State.Entry(key).GetUsage(), first)
	halfLife := priority.HalfLife(tx.State.Settings())
	at := priority.Grid(tx.Now().Seconds, halfLife)
	if old.Time != nil && old.Time.Seconds > at.Seconds {
		at = old.Time
	}
	next := &apiv1.Usage{
		Account: old.Account, User: old.User, Qos: old.Qos, Time: at, Billed: addPerSecond(priority.At(old, at.Seconds, halfLife), price, seconds),
		GpuS: addPerSecond(old.GpuS, use.GPUs, seconds), CpuS: addPerSecond(old.CpuS, use.CPUs, seconds),
	}
	if tx.State.Level() >= level.SharedClusterLimits {
		next.WallS = addPerSecond(old.WallS, use.Jobs, seconds)
	}
	tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_Usage{Usage: next}})
}

// addPerSecond adds some for each second, or takes it off for each negative one; never below nothing.
func addPerSecond(sum, each uint64, seconds int64) uint64 {
	if seconds < 0 {
		return sum - min(sum, each*uint64(-seconds))
	}
	return bounds.SaturatingAdd(sum, each*uint64(seconds))
}
