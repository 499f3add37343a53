package check

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/chaos/history"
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
	// agentFaults leave the node to its lease keeper, so by G3 they end nothing.
	agentFaults = []string{"kill-agent", "pause-agent", "agent-outage"}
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

// metPreviousRelease reports whether a member may have run the previous release in a period.
func metPreviousRelease(r history.Record, from, to time.Time) bool {
	return slices.ContainsFunc(r.Faults, func(f history.Fault) bool { return isOfKind(f, releaseChanges) && isActive(f, from, to) })
}

// isBeforeRaise reports whether the cluster still had the previous release's feature level.
func isBeforeRaise(r history.Record, t time.Time) bool {
	return slices.ContainsFunc(r.Faults, func(f history.Fault) bool { return f.Kind == raiseLevel && t.Before(f.End) })
}
