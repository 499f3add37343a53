package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// partition cuts a host off from some or all others. Packets vanish on arrival, so no sender gets an error.
type partition struct {
	host  string
	peers []string
	// inbound drops what the peers send to the host, and outbound what the host sends to them.
	inbound, outbound bool
}

func drawPartition(random *rand.Rand) Fault {
	host, peers := drawSides(random)
	return partition{host: host, peers: peers, inbound: true, outbound: true}
}

func drawOneWayPartition(random *rand.Rand) Fault {
	host, peers := drawSides(random)
	inbound := random.IntN(2) == 0
	return partition{host: host, peers: peers, inbound: inbound, outbound: !inbound}
}

// drawSides isolates the host completely in half of the cases, because a node relays around any lesser cut.
func drawSides(random *rand.Rand) (host string, peers []string) {
	host = pickOne(random, members())
	peers = slices.DeleteFunc(append(members(), testbed.Admin), func(name string) bool { return name == host })
	if random.IntN(2) == 0 {
		return host, peers
	}
	return host, pickSome(random, peers)
}

func (f partition) Describe() Description {
	direction := "to and from"
	if !f.inbound {
		direction = "to"
	} else if !f.outbound {
		direction = "from"
	}
	description := describeOn(f.host, fmt.Sprintf("%s loses packets %s %s", f.host, direction, strings.Join(f.peers, ",")), network)
	description.Hosts = append(description.Hosts, f.peers...)
	description.IsMild = slices.ContainsFunc(members(), func(name string) bool { return !slices.Contains(description.Hosts, name) })
	return description
}

func (f partition) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	var failures []error
	var restores []func() error
	cut := func(from, to string) {
		restore, err := bed.Host(to).Drop("INPUT -s " + bed.Host(from).Address)
		restores = append(restores, restore)
		failures = append(failures, err)
	}
	for _, peer := range f.peers {
		if f.inbound {
			cut(peer, f.host)
		}
		if f.outbound {
			cut(f.host, peer)
		}
	}
	testbed.Sleep(ctx, duration)
	for _, restore := range restores {
		failures = append(failures, restore())
	}
	return errors.Join(failures...)
}
