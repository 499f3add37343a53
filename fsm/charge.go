package fsm

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"

	"github.com/muster-hpc/muster/fsm/accounts"
	"github.com/muster-hpc/muster/fsm/planted"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
)

// An attempt is charged from its start to its end, in whole seconds, for what it has: from time to time while it runs, and at its end for the rest, the
// last second counting as a whole one. Attempt.charged_until goes with it through everything that may happen in between, so that each second is
// charged once. Time in which it is suspended is left out: charged_until lags by that.

// chargeUse records what a running attempt used until a time, at its end (over) or before, and returns the attempt as it is to be stored. An end that is
// known late gives back what was charged too much.
func (m *Machine) chargeUse(a *apiv1.Attempt, until *timestamppb.Timestamp, over bool) *apiv1.Attempt {
	if m.s.Level() < level.Accounts || a.State != attemptRunning || a.StartTime == nil {
		return a
	}
	ran := suspension.Ran(a, until.AsTime()).Nanoseconds()
	due := ran / 1e9
	if over && ran%1e9 != 0 {
		due++
	}
	charged := int64(tally.Charged(a))
	if over && planted.Active(m.faults.ChargeTwice) {
		charged = 0
	}
	due = max(due, 0) - charged
	job := m.s.Job(a.JobId)
	if due == 0 || !over && due < 0 || !m.record(job, tally.UseOf(a), due) {
		return a
	}
	next := state.CopyAttempt(a)
	next.ChargedUntil = &timestamppb.Timestamp{Seconds: a.StartTime.Seconds + int64(tally.Charged(a)) + due, Nanos: a.StartTime.Nanos}
	next.Revision = m.rev
	return next
}

// record adds seconds of use to the account and the qualities of service of a job; it reports whether there was any to which it could be added.
func (m *Machine) record(job *apiv1.Job, use tally.Use, seconds int64) bool {
	who := m.s.Sums().SubjectOf(job)
	known := quota.AccountOf(&m.s.View, who.Account) != nil
	if known {
		price := priority.Price(m.s.Settings(), use.CPUs, use.GPUs, use.MemoryMB)
		if q := quota.QosOf(&m.s.View, who.Qos); q != nil && q.UsageFactor != nil {
			price = price * uint64(*q.UsageFactor) / 1000
		}
		m.addUsage(who.Account+"/"+who.User, &apiv1.Usage{Account: who.Account, User: who.User}, use, price, seconds)
	}
	for _, qos := range []string{who.Qos, who.PartitionQos} {
		if quota.QosOf(&m.s.View, qos) != nil {
			m.addUsage(accounts.QosUsage+"/"+qos, &apiv1.Usage{Qos: qos}, use, 0, seconds)
			known = true
		}
	}
	return known
}

func (m *Machine) addUsage(name string, first *apiv1.Usage, use tally.Use, price uint64, seconds int64) {
	key := state.EntryUsage.Key(name)
	old := m.s.Entry(key).GetUsage()
	if old == nil {
		old = first
	}
	halfLife := priority.HalfLife(m.s.Settings())
	at := priority.Grid(m.now().Seconds, halfLife)
	if old.Time != nil && old.Time.Seconds > at.Seconds {
		at = old.Time
	}
	next := &apiv1.Usage{
		Account: old.Account, User: old.User, Qos: old.Qos, Time: at, Billed: more(priority.At(old, at.Seconds, halfLife), price, seconds),
		GpuS: more(old.GpuS, use.GPUs, seconds), CpuS: more(old.CpuS, use.CPUs, seconds),
	}
	m.s.PutEntry(&logv1.Entry{Key: key, Revision: m.rev, Item: &logv1.Entry_Usage{Usage: next}})
}

// more adds some for each second, or takes it off for each negative one; never below nothing.
func more(sum, each uint64, seconds int64) uint64 {
	if seconds < 0 {
		return sum - min(sum, each*uint64(-seconds))
	}
	return add(sum, each*uint64(seconds))
}

// chargeRunning charges all attempts that run.
func (m *Machine) chargeRunning() {
	var running []*apiv1.Attempt
	for a := range m.s.LiveAttempts() {
		if a.State == attemptRunning {
			running = append(running, a)
		}
	}
	for _, a := range running {
		if next := m.chargeUse(a, m.now(), false); next != a {
			m.s.PutAttempt(next)
		}
	}
}
