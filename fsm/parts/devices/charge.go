package devices

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// An attempt is charged from its start to its end, in whole seconds, for what it has: from time to time while it runs, and at its end for the rest, the
// last second counting as a whole one. Attempt.charged_until goes with it through everything that may happen in between, so that each second is
// charged once. Time in which it is suspended is left out: charged_until lags by that.

// ChargeUse records what a running attempt used until a time, at its end (over) or before, and returns the attempt as it is to be stored. An end that is
// known late gives back what was charged too much.
func (m *Manager) ChargeUse(a *apiv1.Attempt, until *timestamppb.Timestamp, over bool) *apiv1.Attempt {
	if m.State.Level() < level.Accounts || a.State != records.AttemptRunning || a.StartTime == nil {
		return a
	}
	if over {
		m.Reservations.CountEnd(m.Tx, a, until.Seconds)
	}
	ran := suspension.Ran(a, until.AsTime()).Nanoseconds()
	due := ran / 1e9
	if over && ran%1e9 != 0 {
		due++
	}
	charged := int64(tally.Charged(a))
	due = max(due, 0) - charged
	job := m.State.Job(a.JobId)
	if due == 0 || !over && due < 0 || !totals.AddUsage(m.Tx, job, tally.UseOf(a), due) {
		return a
	}
	next := state.CopyAttempt(a)
	next.ChargedUntil = &timestamppb.Timestamp{Seconds: a.StartTime.Seconds + int64(tally.Charged(a)) + due, Nanos: a.StartTime.Nanos}
	next.Revision = m.Revision
	return next
}

// ChargeRunning charges all attempts that run.
func (m *Manager) ChargeRunning() {
	var running []*apiv1.Attempt
	for a := range m.State.LiveAttempts() {
		if a.State == records.AttemptRunning {
			running = append(running, a)
		}
	}
	for _, a := range running {
		if next := m.ChargeUse(a, m.Now(), false); next != a {
			m.State.PutAttempt(next)
		}
	}
}
