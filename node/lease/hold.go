package lease

import "time"

// minHoldShare divides the lease: a Sync may be held for that part of it, however short the fence window is.
const minHoldShare = 12

// HoldTime is how long a controller may hold a Sync: a third of the lease, so that two Syncs may fail before it ends. With self-fencing
// steps it is also at most a third of the fence window. When renewals stop, all leases then end within two thirds of the window, so each
// node finds peers without a lease before its own deadline.
func HoldTime(length, fenceWindow time.Duration, hasSelfFencingSteps bool) time.Duration {
	if fenceWindow > 0 && hasSelfFencingSteps {
		return min(length/3, max(fenceWindow/3, length/minHoldShare))
	}
	return length / 3
}
