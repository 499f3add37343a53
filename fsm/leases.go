package fsm

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Controllers that cannot renew all leases in time lose more with every retry. After an outage, a large cluster's leases are therefore
// longer for a while, and so fewer need renewal each second.

const (
	// stretchAbove is the number of nodes up to which renewals cannot overload a controller.
	stretchAbove = 256
	// stretchFactor leaves a third of the load, and keeps the default lease below the default lost_after_ms.
	stretchFactor = 3
	// stretchLeases is for how many leases after an outage the longer ones are granted: five minutes, in which a controller can reboot.
	stretchLeases = 30
	// stretchMargin is how many leases after that one may still be held. It is three, and nine for a state time that runs ahead.
	stretchMargin = 12
)

// Leases returns the length of a lease that is granted now, and of the longest that a node may hold.
func Leases(v *View) (granted, longest time.Duration) {
	granted, longest = stretchedLeases(v)
	if former := v.FormerLease(); former != nil && v.StateTime().Before(former.EndTime.AsTime()) {
		longest = max(longest, time.Duration(former.DeadlineMs)*time.Millisecond-fenceWindowOf(v))
	}
	return granted, longest
}

func fenceWindowOf(v *View) time.Duration {
	return time.Duration(v.Settings().GetFenceWindowMs()) * time.Millisecond
}

// longestDeadline is the longest that the present settings let a node go on after its last grant, without an extension.
func longestDeadline(v *View) time.Duration {
	_, longest := stretchedLeases(v)
	return longest + fenceWindowOf(v)
}

// keepFormerLease records the deadline from before a change of the settings, if the change has shortened it. A node never gives up a
// lease that it holds, so the leader would otherwise restart a job while a node that is cut off still runs it.
func (m *Machine) keepFormerLease(deadline time.Duration) {
	if m.s.Level() < level.FormerLeases || m.s.NodeCount() == 0 || deadline <= longestDeadline(&m.s.View) {
		return
	}
	slowClockMargin := deadline / 4
	former := &logv1.FormerLease{DeadlineMs: uint64(deadline.Milliseconds()), EndTime: timestamppb.New(m.s.StateTime().Add(deadline + slowClockMargin))}
	if older := m.s.FormerLease(); older != nil && records.Later(older.EndTime, m.store.Now()) {
		former.DeadlineMs = max(former.DeadlineMs, older.DeadlineMs)
		if records.Later(older.EndTime, former.EndTime) {
			former.EndTime = older.EndTime
		}
	}
	m.s.SetFormerLease(former)
}

func stretchedLeases(v *View) (granted, longest time.Duration) {
	usual := time.Duration(v.Settings().GetLeaseMs()) * time.Millisecond
	granted, longest = usual, usual
	// The count of all nodes, unlike that of the running ones, falls only when an operator removes some.
	if v.Level() < level.StretchedLeases || v.Outage() == nil || v.NodeCount() <= stretchAbove {
		return granted, longest
	}
	sinceOutage := v.StateTime().Sub(v.Outage().EndTime.AsTime())
	if sinceOutage < stretchLeases*usual && v.PoweredNodeCount() > stretchAbove {
		granted *= stretchFactor
	}
	if sinceOutage < (stretchLeases+stretchMargin)*usual {
		longest *= stretchFactor
	}
	return granted, longest
}
