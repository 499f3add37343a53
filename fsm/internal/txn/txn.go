package txn

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Tx is one command while it is applied. It is passed by value, and is valid until that command ends.
type Tx struct {
	State   *state.State
	Command *logv1.Command
	// Revision goes into every record that the command stores.
	Revision *apiv1.Revision
}

// View returns the state as the command has left it so far.
func (tx Tx) View() *state.View { return &tx.State.View }

// Now returns the state's time.
func (tx Tx) Now() *timestamppb.Timestamp { return tx.State.Now() }

// Caller returns the command's principal.
func (tx Tx) Caller() *apiv1.Principal { return tx.Command.Principal }

// Refuse makes a refusal.
func Refuse(reason, subject, sentence string, args ...any) *apiv1.ErrorDetail {
	return &apiv1.ErrorDetail{Reason: reason, Subject: subject, Sentence: fmt.Sprintf(sentence, args...)}
}

// Refused makes the result of a command that changed nothing.
func Refused(detail *apiv1.ErrorDetail) *logv1.Result { return &logv1.Result{Refusal: detail} }

// DescribeExcess says that a count is above its limit, or returns "" if it is not. format has a %d for the count.
func DescribeExcess[N cmp.Ordered](format string, count, limit N) string {
	if count <= limit {
		return ""
	}
	return fmt.Sprintf(format+"; the limit is %v", count, limit)
}

// JobSubject names a job in ErrorDetail.subject.
func JobSubject(id uint32) string { return fmt.Sprintf("job %d", id) }

// FormatDuration writes seconds for people.
func FormatDuration(s uint32) string {
	switch {
	case s == state.Unlimited:
		return "no time limit"
	case s%3600 == 0:
		return fmt.Sprintf("%d hours", s/3600)
	case s%60 == 0:
		return fmt.Sprintf("%d minutes", s/60)
	default:
		return fmt.Sprintf("%d seconds", s)
	}
}

// FormatTime writes a time for people.
func FormatTime(at int64) string {
	if at >= reserve.Ever {
		return "no end"
	}
	return time.Unix(at, 0).UTC().Format("2006-01-02 15:04 UTC")
}

// PoolSubject names a pool in ErrorDetail.subject.
func PoolSubject(name string) string { return "pool " + name }
