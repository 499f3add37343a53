package faults

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// Fault is one disturbance.
type Fault interface {
	// Describe says what the fault will affect.
	Describe() Description
	// Inject causes the fault, keeps it up for the duration, and heals it.
	Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error
}

// Description is what the schedule and the journal know of a fault.
type Description struct {
	Hosts  []string
	Detail string
	// IsMild is set if the fault alone must cost no node its lease.
	IsMild bool
	claims []claim
}

// claim is a part of a host that one fault at a time may disturb.
type claim struct {
	host string
	part part
}

type part int

const (
	processes part = iota
	network
	disk
	programs
	hardware
)

// claimParts returns the claims to the given parts of each host.
func claimParts(hosts []string, parts ...part) []claim {
	var claims []claim
	for _, host := range hosts {
		for _, part := range parts {
			claims = append(claims, claim{host, part})
		}
	}
	return claims
}

// describeOn describes a fault of one host.
func describeOn(host, detail string, parts ...part) Description {
	return Description{Hosts: []string{host}, Detail: detail, claims: claimParts([]string{host}, parts...)}
}

func (d Description) conflictsWith(other Description) bool {
	return slices.ContainsFunc(d.claims, func(c claim) bool { return slices.Contains(other.claims, c) })
}

// Kind is a family of faults.
type Kind struct {
	Name string
	draw func(*rand.Rand) Fault
	// shortest replaces minDuration, if it is set.
	shortest time.Duration
	// needsLevel is set if the kind must wait until an upgrade has raised the feature level.
	needsLevel bool
	// obstacle says why the kind cannot run on a testbed, or returns nil. A kind that runs everywhere has none.
	obstacle func(*testbed.Testbed) error
}

// Kinds returns all kinds.
func Kinds() []Kind {
	return []Kind{
		{Name: "kill-controller", draw: drawControllerKill},
		{Name: "kill-agent", draw: drawAgentKill},
		{Name: "kill-host", draw: drawHostKill},
		{Name: "pause-controller", draw: drawControllerPause},
		{Name: "pause-agent", draw: drawAgentPause},
		{Name: "pause-host", draw: drawHostPause},
		{Name: "partition", draw: drawPartition},
		{Name: "one-way-partition", draw: drawOneWayPartition},
		{Name: "isolate-node", draw: drawNodeIsolation, shortest: shortestIsolation},
		{Name: "isolate-group", draw: drawGroupIsolation, shortest: shortestIsolation},
		{Name: "packet-loss", draw: drawPacketLoss},
		{Name: "slow-disk", draw: drawSlowDisk, obstacle: needThrottle},
		{Name: "full-disk", draw: drawFullDisk},
		{Name: "lost-writes", draw: drawLostWrites},
		{Name: "lost-quorum-writes", draw: drawLostQuorumWrites},
		{Name: "clock-offset", draw: drawClockOffset, obstacle: needClockOffsets},
		{Name: "agent-outage", draw: drawAgentOutage},
		{Name: "replace-member", draw: drawReplacement, needsLevel: true},
		{Name: "renew-certificates", draw: drawRenewal, needsLevel: true},
		{Name: "backup", draw: drawBackup, needsLevel: true},
		{Name: "late-wake-up", draw: drawLateWakeUp, shortest: restartTime},
		{Name: "frozen-follower", draw: drawFrozenFollower},
		{Name: "power-cut", draw: drawPowerCut, shortest: shortestPowerCut, needsLevel: true},
		{Name: "kill-supervisor", draw: drawSupervisorKill, needsLevel: true},
		{Name: "unusable-directory", draw: drawUnusableDirectory, needsLevel: true},
		{Name: "broken-hardware", draw: drawBrokenHardware, needsLevel: true},
	}
}

// Obstacle says why the kind cannot run on a testbed, or returns nil.
func (k Kind) Obstacle(bed *testbed.Testbed) error {
	if k.obstacle == nil {
		return nil
	}
	return k.obstacle(bed)
}

// members returns the controllers and the nodes.
func members() []string { return slices.Concat(testbed.Controllers, testbed.Nodes) }

func pickOne[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

// pickSome returns at least one of the names.
func pickSome(random *rand.Rand, names []string) []string {
	var picked []string
	for _, index := range random.Perm(len(names))[:1+random.IntN(len(names))] {
		picked = append(picked, names[index])
	}
	slices.Sort(picked)
	return picked
}

func shuffled(random *rand.Rand, names []string) []string {
	names = slices.Clone(names)
	random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// runWhenOn repeats a line until it succeeds, because the host may still be booting, or be switched off by the power fence.
func runWhenOn(ctx context.Context, host *testbed.Host, line string) error {
	return testbed.Retry(ctx, func() error {
		_, err := host.Run(ctx, line)
		return err
	})
}
