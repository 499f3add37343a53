package witness

import (
	"slices"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// These divide the length of an extension, which is two minutes by default, or of a lease.
const (
	// marginShare is a divisor: the node leaves the last 1/24 of an extension unused, for the kill and clock drift.
	marginShare = 24
	// refreshShare is a divisor too: an extension is renewed after a quarter. The rest is for late answers and a slow return of the controllers.
	refreshShare = 4
	// timeoutShare is the time after which a round is given up for a new one.
	timeoutShare = 8
	// headStartShare is the end of the lease in which the witnesses are asked already. An ordinary change of leader is over sooner.
	headStartShare = 10
)

// Lease is a node's lease, on its boot-time clock. End and Deadline are 0 if they are unknown.
type Lease struct {
	Length, End, Deadline time.Duration
}

// NextRound returns when a node with self-fencing work must ask its witnesses, unless its lease is renewed before.
func NextRound(list *nodev1.WitnessList, lease Lease) time.Duration {
	length := extensionOf(list)
	lastRound := lease.Deadline - (length - length/marginShare)
	return max(lease.End-lease.Length/headStartShare, lastRound+length/refreshShare)
}

func extensionOf(list *nodev1.WitnessList) time.Duration {
	return time.Duration(list.GetExtensionMs()) * time.Millisecond
}

// Round is one request of a node for an extension.
type Round struct {
	// Request is for each witness.
	Request *nodev1.ExtendRequest
	// Timeout is the time after which a new round would gain more than further answers to this one.
	Timeout time.Duration

	list   *nodev1.WitnessList
	began  time.Duration
	agreed []string
}

// NewRound begins a round. It must be called before the first request is sent: the extension counts from now.
func NewRound(list *nodev1.WitnessList, lease Lease, now time.Duration) *Round {
	return &Round{
		Request: &nodev1.ExtendRequest{DurationMs: list.GetExtensionMs(), ExpiredMs: uint64(max(0, now-lease.End).Milliseconds())},
		Timeout: extensionOf(list) / timeoutShare,
		list:    list,
		began:   now,
	}
}

// Count takes in a response. Once a quorum of the witnesses has agreed, it returns the node's new deadline. The caller must drop
// that if the old deadline has passed.
func (r *Round) Count(response *nodev1.ExtendResponse) (deadline time.Duration, extended bool) {
	name := response.GetWitness()
	isWitness := slices.ContainsFunc(r.list.GetWitnesses(), func(w *nodev1.WitnessAddress) bool { return w.GetName() == name })
	if response.GetAgreed() && isWitness && !slices.Contains(r.agreed, name) {
		r.agreed = append(r.agreed, name)
	}
	if len(r.agreed) < max(1, int(r.list.GetQuorum())) {
		return 0, false
	}
	length := extensionOf(r.list)
	return r.began + length - length/marginShare, true
}
