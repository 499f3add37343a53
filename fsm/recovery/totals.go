package recovery

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// DurationBoundsS returns the inclusive upper bounds, in seconds, of RecoveryTotals.recoveries_by_duration. They are close together
// around the 15 s of a restart in place, and reach to a day in the queue. Stored totals depend on them.
func DurationBoundsS() []uint64 {
	return []uint64{1, 2, 5, 10, 15, 20, 30, 60, 120, 300, 900, 3600, 14400, 86400}
}

// CountedClasses returns the failure classes that have totals: all but those in which a person ended the attempt.
func CountedClasses() []apiv1.FailureClass {
	return []apiv1.FailureClass{
		apiv1.FailureClass_FAILURE_CLASS_HARDWARE,
		apiv1.FailureClass_FAILURE_CLASS_LAUNCH,
		apiv1.FailureClass_FAILURE_CLASS_PREEMPTION,
		apiv1.FailureClass_FAILURE_CLASS_USER_CODE,
		apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY,
		apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT,
		apiv1.FailureClass_FAILURE_CLASS_HANG,
		apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE,
	}
}

// AddFailure returns the totals of a class with one more failure. totals may be nil.
func AddFailure(totals *logv1.RecoveryTotals, class apiv1.FailureClass) *logv1.RecoveryTotals {
	next := copyTotals(totals, class)
	next.Failures++
	return next
}

// AddRecovery returns the totals of a class with one more recovery. totals may be nil.
func AddRecovery(totals *logv1.RecoveryTotals, class apiv1.FailureClass, durationMs uint64) *logv1.RecoveryTotals {
	roundedUpS := (durationMs + 999) / 1000
	bucket, _ := slices.BinarySearch(DurationBoundsS(), roundedUpS)
	next := copyTotals(totals, class)
	next.RecoveriesByDuration[bucket]++
	next.RecoveryMs += durationMs
	return next
}

// RecoveriesByDuration returns a copy of the counts, one for each bound and one for longer recoveries. totals may be nil.
func RecoveriesByDuration(totals *logv1.RecoveryTotals) []uint64 {
	counts := make([]uint64, len(DurationBoundsS())+1)
	copy(counts, totals.GetRecoveriesByDuration())
	return counts
}

func copyTotals(totals *logv1.RecoveryTotals, class apiv1.FailureClass) *logv1.RecoveryTotals {
	return &logv1.RecoveryTotals{
		Failure:              class,
		Failures:             totals.GetFailures(),
		RecoveriesByDuration: RecoveriesByDuration(totals),
		RecoveryMs:           totals.GetRecoveryMs(),
	}
}
