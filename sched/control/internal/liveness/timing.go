package liveness

import (
	"math"
	"time"

	"github.com/muster-hpc/muster/fsm"
)

const (
	// overduePercent is the part of a lease after which a silent node has missed a renewal. An idle agent syncs after 40 %, and its
	// Sync may wait for another 10 % on the way to the leader.
	overduePercent = 70
	// extensionFactor makes an extension two minutes by default: enough for thousands of nodes to reconnect after an outage. It is
	// also the longest that a restart waits for a node that died in one.
	extensionFactor = 8
)

// Timing has the settings of the lease protocol.
type Timing struct {
	// Lease is the longest that a node may hold.
	Lease, FenceWindow, LostAfter time.Duration
	// stretch is the part of Lease and LostAfter that an outage or an earlier setting has added.
	stretch time.Duration
}

// TimingOf returns the cluster's settings.
func TimingOf(v *fsm.View) Timing {
	s := v.Settings()
	_, longest := fsm.Leases(v)
	stretch := longest - milliseconds(s.GetLeaseMs())
	return Timing{Lease: longest, FenceWindow: milliseconds(s.GetFenceWindowMs()), LostAfter: milliseconds(s.GetLostAfterMs()) + stretch, stretch: stretch}
}

// UsualLease is the lease of the settings.
func (t Timing) UsualLease() time.Duration { return t.Lease - t.stretch }

func milliseconds(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }

// Overdue is the silence after which a node has missed a renewal.
func (t Timing) Overdue() time.Duration { return t.Lease * overduePercent / 100 }

// FirstReportDue is the time after a cold start within which a running node usually reports, because it keeps retrying.
func (t Timing) FirstReportDue() time.Duration { return t.Lease / 5 }

// Deadline is the time from a grant until the node self-fences, unless it obtains an extension.
func (t Timing) Deadline() time.Duration { return t.Lease + t.FenceWindow }

// confirmAfter is the time from a grant until the leader takes the deadline to have passed. The margin is 2 s by default.
func (t Timing) confirmAfter() time.Duration { return allowForSlowClock(t.Deadline()) }

// allowForSlowClock returns how long the leader waits until a time has passed on a node whose clock is 11 % slower than its own. chrony
// slews a clock by up to 8 %.
func allowForSlowClock(onNode time.Duration) time.Duration { return onNode + onNode*2/15 }

func (t Timing) extension() time.Duration { return milliseconds(t.extensionMS()) }

func (t Timing) extensionMS() uint32 {
	return uint32(min(extensionFactor*(t.UsualLease()+t.FenceWindow).Milliseconds(), math.MaxUint32))
}
