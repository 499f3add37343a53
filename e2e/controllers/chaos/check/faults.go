package check

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// Kinds of faults that the checkers treat specially.
const (
	pauseHost      = "pause-host"
	lateWakeUp     = "late-wake-up"
	powerFence     = "power-fence"
	upgrade        = "upgrade"
	rollback       = "rollback-and-upgrade"
	raiseLevel     = "raise-level"
	powerCut       = "power-cut"
	lostSupervisor = "lost-supervisor"
	brokenHardware = "broken-hardware"
)

var (
	// powerFaults end all work on a host at once.
	powerFaults = []string{"kill-host", "lost-writes"}
	pauses      = []string{pauseHost, lateWakeUp}
	// networkFaults and diskFaults degrade a host that keeps running.
	networkFaults = []string{"partition", "one-way-partition", "packet-loss"}
	diskFaults    = []string{"slow-disk", "full-disk", "frozen-disk", "unusable-directory"}
	// releaseChanges are the periods in which members may run the previous release. They restart one controller at a time.
	releaseChanges = []string{upgrade, rollback}
	// harmlessFaults cost no node its lease, whichever hosts they hit. Two only announce an entry that names the host.
	harmlessFaults = []string{"backup", "renew-certificates", "clock-offset", "frozen-follower", "kill-supervisor", raiseLevel}
)

func isOfKind(f history.Fault, groups ...[]string) bool {
	return slices.Contains(slices.Concat(groups...), f.Kind)
}

// isActive reports whether a fault lasted into the period.
func isActive(f history.Fault, from, to time.Time) bool {
	return !f.Start.After(to) && (f.End.IsZero() || !f.End.Before(from))
}

// strikes reports whether a fault hits one of the hosts. Being the peer in a partition does not count.
func strikes(f history.Fault, hosts []string) bool {
	struck := f.Hosts
	if isOfKind(f, networkFaults) {
		struck = struck[:1]
	}
	return slices.ContainsFunc(struck, func(host string) bool { return slices.Contains(hosts, host) })
}
