package reservations

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Usage is stored by reservation and day. All reservations are counted up to one time, which moves on before any of them changes and
// whenever running jobs are charged. An attempt that ends in between adds its own part.

const (
	dayS = 86_400
	// keptDays lets a report cover the last year. maxUsageEntries bounds them all to a few MB.
	keptDays, maxUsageEntries = 400, 20_000
)

var countedUntilKey = state.EntryReservationUsage.Key("until")

func usageKey(u *apiv1.ReservationUsage) string {
	return state.EntryReservationUsage.Key(fmt.Sprintf("%06d/%s", u.StartTime.Seconds/dayS, u.Name))
}

// uncounted returns the time for which usage is not stored yet. It is empty before the first count.
func uncounted(v *state.View, now int64) reserve.Span {
	until := v.Entry(countedUntilKey).GetReservationUsage().GetEndTime()
	if until == nil {
		return reserve.Span{Begin: now, End: now}
	}
	return reserve.Span{Begin: max(until.Seconds, now-keptDays*dayS), End: now}
}

// inForce returns the parts of a span in which a reservation is in force, cut at midnight.
func inForce(r *apiv1.Reservation, within reserve.Span) (parts []reserve.Span) {
	for _, s := range reserve.Spans(r, within) {
		for begin, end := max(s.Begin, within.Begin), min(s.End, within.End); begin < end && r.FloatS == 0; {
			next := min(end, (begin/dayS+1)*dayS)
			parts, begin = append(parts, reserve.Span{Begin: begin, End: next}), next
		}
	}
	return parts
}

func newUsage(name string, s reserve.Span) *apiv1.ReservationUsage {
	return &apiv1.ReservationUsage{
		Name: name, StartTime: &timestamppb.Timestamp{Seconds: s.Begin}, EndTime: &timestamppb.Timestamp{Seconds: s.End},
		Reserved: &apiv1.DeviceTime{}, Used: &apiv1.DeviceTime{}, Lent: &apiv1.DeviceTime{},
	}
}

func addTime(to *apiv1.DeviceTime, d devices, seconds int64) {
	to.CpuS += uint64(d.cpus * seconds)
	to.GpuS += uint64(d.gpus * seconds)
}

// addAttempt counts what an attempt had of a reservation's nodes during the time of u.
func addAttempt(u *apiv1.ReservationUsage, r *apiv1.Reservation, a *apiv1.Attempt) {
	to := u.Used
	if a.Reservation != r.Name {
		to = u.Lent
	}
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || isPartial(r) && to == u.Lent {
		return
	}
	seconds := max(u.EndTime.Seconds-max(u.StartTime.Seconds, a.StartTime.GetSeconds()), 0)
	for _, g := range a.Placement.GetGroups() {
		held := devicesIn(g)
		for _, node := range g.Nodes {
			if _, isReserved := slices.BinarySearch(r.Nodes, node); !isReserved {
				continue
			}
			if share := shareOf(r, node); isPartial(r) {
				addTime(to, devices{min(held.cpus, share.cpus), min(held.gpus, share.gpus)}, seconds)
			} else {
				addTime(to, held, seconds)
			}
		}
	}
}

// measure returns the usage of all reservations that is not stored yet.
func measure(v *state.View, now int64) (all []*apiv1.ReservationUsage) {
	for e := range v.Entries(state.EntryReservation) {
		r := e.GetReservation()
		parts := inForce(r, uncounted(v, now))
		if len(parts) == 0 {
			continue
		}
		var reserved devices
		attempts := map[uint32]*apiv1.Attempt{} // The sums do not depend on the order.
		for _, node := range r.Nodes {
			reserved = reserved.plus(cmp.Or(shareOf(r, node), devicesOf(v.Node(node))))
			for a := range v.NodeAttempts(node) {
				if a.State == apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
					attempts[a.JobId] = a
				}
			}
		}
		for _, part := range parts {
			u := newUsage(r.Name, part)
			addTime(u.Reserved, reserved, part.End-part.Begin)
			for _, id := range slices.Sorted(maps.Keys(attempts)) {
				addAttempt(u, r, attempts[id])
			}
			all = append(all, u)
		}
	}
	return all
}

// sum returns a new record for two of one reservation. a may be nil.
func sum(a, b *apiv1.ReservationUsage) *apiv1.ReservationUsage {
	if a == nil {
		return b
	}
	total := newUsage(b.Name, reserve.Span{Begin: min(a.StartTime.Seconds, b.StartTime.Seconds), End: max(a.EndTime.Seconds, b.EndTime.Seconds)})
	add := func(x, y *apiv1.DeviceTime) *apiv1.DeviceTime {
		return &apiv1.DeviceTime{CpuS: x.GetCpuS() + y.GetCpuS(), GpuS: x.GetGpuS() + y.GetGpuS()}
	}
	total.Reserved, total.Used, total.Lent = add(a.Reserved, b.Reserved), add(a.Used, b.Used), add(a.Lent, b.Lent)
	return total
}

func putUsage(tx txn.Tx, key string, u *apiv1.ReservationUsage) {
	tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_ReservationUsage{ReservationUsage: u}})
}

func storeUsage(tx txn.Tx, u *apiv1.ReservationUsage) {
	key := usageKey(u)
	old := tx.State.Entry(key).GetReservationUsage()
	putUsage(tx, key, sum(old, u))
	if old != nil {
		return
	}
	oldestFirst := slices.Collect(tx.State.Entries(state.EntryReservationUsage))
	for i, e := range oldestFirst {
		isExpired := e.GetReservationUsage().EndTime.Seconds < tx.Now().Seconds-keptDays*dayS
		if e.Key == countedUntilKey || !isExpired && len(oldestFirst)-i <= maxUsageEntries {
			break
		}
		tx.State.RemoveEntry(e.Key)
	}
}

// CountUsage stores the usage of all reservations up to now.
func CountUsage(tx txn.Tx) {
	now := tx.Now().Seconds
	if tx.State.Level() < level.ReservationUsage || tx.State.Entry(countedUntilKey).GetReservationUsage().GetEndTime().GetSeconds() >= now {
		return
	}
	for _, u := range measure(tx.View(), now) {
		storeUsage(tx, u)
	}
	putUsage(tx, countedUntilKey, &apiv1.ReservationUsage{EndTime: &timestamppb.Timestamp{Seconds: now}})
}

// CountEnd stores the part of a running attempt that ends at a time, which the next CountUsage would miss.
func (t *Table) CountEnd(tx txn.Tx, a *apiv1.Attempt, end int64) {
	book := t.Book(tx.View())
	if tx.State.Level() < level.ReservationUsage || book.Len() == 0 {
		return
	}
	var met []*apiv1.Reservation
	for _, g := range a.Placement.GetGroups() {
		for _, node := range g.Nodes {
			for _, r := range book.On(node) {
				if !slices.Contains(met, r) {
					met = append(met, r)
				}
			}
		}
	}
	for _, r := range met {
		for _, part := range inForce(r, uncounted(tx.View(), end)) {
			u := newUsage(r.Name, part)
			if addAttempt(u, r, a); u.Used.CpuS+u.Lent.CpuS > 0 {
				storeUsage(tx, u)
			}
		}
	}
}

// Usage adds up, by name, the days whose usage lies partly in a period. now is in seconds since 1970.
func Usage(v *state.View, period reserve.Span, now int64) []*apiv1.ReservationUsage {
	days := measure(v, now)
	for e := range v.Entries(state.EntryReservationUsage) {
		if e.Key != countedUntilKey {
			days = append(days, e.GetReservationUsage())
		}
	}
	byDay := map[string]*apiv1.ReservationUsage{}
	for _, u := range days {
		byDay[usageKey(u)] = sum(byDay[usageKey(u)], u)
	}
	byName := map[string]*apiv1.ReservationUsage{}
	for _, key := range slices.Sorted(maps.Keys(byDay)) {
		if u := byDay[key]; period.Meets(reserve.Span{Begin: u.StartTime.Seconds, End: u.EndTime.Seconds}) {
			byName[u.Name] = sum(byName[u.Name], u)
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *apiv1.ReservationUsage) int { return cmp.Compare(a.Name, b.Name) })
}
