package jobreport

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// DetectedAfter returns the time from an attempt's fault to its end, in whole seconds; 0 if that is not known.
func DetectedAfter(attempt *apiv1.Attempt) time.Duration {
	return wholeSecondsBetween(attempt.FaultTime, attempt.EndTime)
}

// RestartedAfter returns for how many whole seconds a failure has stopped a job or a replica group. It counts from the fault, or from
// its detection if fault is nil.
func RestartedAfter(fault, detection, restart *timestamppb.Timestamp) time.Duration {
	return wholeSecondsBetween(cmp.Or(fault, detection), restart)
}

// wholeSecondsBetween rounds down, as all other durations do when they are shown.
func wholeSecondsBetween(from, to *timestamppb.Timestamp) time.Duration {
	if from == nil || to == nil {
		return 0
	}
	return max(0, to.AsTime().Sub(from.AsTime())).Truncate(time.Second)
}

// NoticeOf returns the notice that an attempt has now, or nil. The attempt may be nil.
func NoticeOf(at *apiv1.Attempt, now time.Time) *apiv1.Notice {
	switch limit := suspension.LimitNotice(at); {
	case at == nil || at.EndTime != nil:
	case at.Notice != nil && at.Notice.WithdrawTime == nil:
		return at.Notice
	case limit != nil && !now.Before(limit.Time.AsTime()):
		return limit
	}
	return nil
}

// NoticeEnd returns when a notice stops its attempt.
func NoticeEnd(n *apiv1.Notice) time.Time {
	return n.Time.AsTime().Add(time.Duration(n.LeadS) * time.Second)
}
