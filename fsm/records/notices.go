package records

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// SignalSlack allows for the nodes' measure of an attempt's time, which begins a little after the controllers'.
const SignalSlack = 2 * time.Second

// NoticeOf returns the notice of an attempt that holds, or nil.
func NoticeOf(a *apiv1.Attempt) *apiv1.Notice {
	if a.GetNotice().GetWithdrawTime() != nil {
		return nil
	}
	return a.GetNotice()
}

// NoticeEndNs is when a notice's attempt is to be ended.
func NoticeEndNs(n *apiv1.Notice) int64 { return Nanos(n.Time) + int64(n.LeadS)*1e9 }

// IsResizing reports whether an attempt was given notice so that its job restarts on other nodes. That holds after a withdrawal too,
// because the program may have left.
func IsResizing(a *apiv1.Attempt) bool { return IsOwnRestart(a) || len(a.Notice.GetLeaving()) > 0 }

// IsOwnRestart reports whether an attempt was given notice for its own sake.
func IsOwnRestart(a *apiv1.Attempt) bool {
	return a.Notice.GetCause() == NoticeResize || a.Notice.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_REPLACEMENT
}

// IsNearTimeLimit reports whether an attempt may have had the notice or the signal of its time limit by then.
func IsNearTimeLimit(a *apiv1.Attempt, at *timestamppb.Timestamp) bool {
	n := suspension.LimitNotice(a)
	return n != nil && !at.AsTime().Add(SignalSlack).Before(n.Time.AsTime())
}
