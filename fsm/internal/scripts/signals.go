package scripts

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// signalLagNs allows for the nodes' measure of an attempt's time, which begins a little after the controllers'.
const signalLagNs = int64(2 * time.Second)

// FindLimitSignal returns the earliest time at which the job's --signal may have been sent.
func FindLimitSignal(v *state.View, a *apiv1.Attempt) (sent int64, isSent bool) {
	own := v.Job(a.JobId).Spec.WarnSignal
	if own == nil || a.TimeLimitS == 0 {
		return 0, false
	}
	end := cmp.Or(a.EndTime, v.Now())
	due := time.Duration(a.TimeLimitS-min(own.LeadS, a.TimeLimitS)) * time.Second
	ago := int64(suspension.Ran(a, end.AsTime()) - due)
	return records.Nanos(end) - ago - signalLagNs, ago >= 0
}

// CanBeObeyed reports whether a program can answer a signal by saving and exiting.
func CanBeObeyed(s *apiv1.SignalOrder) bool {
	const sigkill, sigcont, sigstop = 9, 18, 19
	return s.Time != nil && !slices.Contains([]uint32{0, sigkill, sigcont, sigstop}, s.Signal)
}
