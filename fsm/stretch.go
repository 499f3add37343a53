package fsm

import (
	"time"

	"github.com/muster-hpc/muster/fsm/level"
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
