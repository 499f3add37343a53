package nccl

import (
	"cmp"
	"net/netip"
	"slices"
)

// Status is what NCCL knows of all ranks of a job.
type Status struct {
	communicators []communicator
}

type communicator struct {
	members []member
	// highest is the most collectives that a rank has launched.
	highest uint64
}

type process struct {
	host string
	pid  int
}

type member struct {
	process
	rank     uint32
	launched uint64
	isSilent bool
}

func (c communicator) isBehind(m member) bool { return m.isSilent || m.launched < c.highest }

// Lag is a rank that the others wait for.
type Lag struct {
	// Rank is its rank in the largest communicator that lists it, which is usually that of the whole job.
	Rank uint32
	// Collectives is how far it is behind; 0 if it does not answer.
	Collectives uint64
}

// FindLag returns the lowest rank among some processes of this node that the others wait for.
func (s Status) FindLag(pids []int) (lowest Lag, found bool) {
	for p, lag := range s.findLags() {
		host, err := netip.ParseAddr(p.host)
		isOurs := err == nil && slices.Contains(pids, p.pid) && isLocal(host)
		if isOurs && (!found || lag.Rank < lowest.Rank) {
			lowest, found = lag, true
		}
	}
	return lowest, found
}

// findLags leaves out a rank that is behind in one communicator because it waits for a peer in another.
func (s Status) findLags() map[process]Lag {
	bySize := func(a, b communicator) int { return cmp.Compare(len(a.members), len(b.members)) }
	ranks, behind, waits := map[process]uint32{}, map[process]uint64{}, map[process]bool{}
	for _, c := range slices.SortedStableFunc(slices.Values(s.communicators), bySize) {
		isHeldUp := slices.ContainsFunc(c.members, c.isBehind)
		for _, m := range c.members {
			ranks[m.process] = m.rank
			switch {
			case m.isSilent:
				behind[m.process] = 0
			case c.isBehind(m):
				behind[m.process] = c.highest - m.launched
			case isHeldUp:
				waits[m.process] = true
			}
		}
	}
	lags := map[process]Lag{}
	for p, collectives := range behind {
		if !waits[p] {
			lags[p] = Lag{Rank: ranks[p], Collectives: collectives}
		}
	}
	return lags
}
