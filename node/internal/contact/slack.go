package contact

import "time"

// Leaving a controller that is merely slow costs a new stream or a TLS handshake. When thousands of agents do so together, the
// controllers get slower still and more agents leave. So an agent that has seen late responses waits longer, while its lease allows.

const (
	// latenessFactor is the slack as a multiple of the recent lateness. Leaving a slow controller adds load.
	latenessFactor = 3
	// failoverReserve is the part of the lease that is never spent on waiting for a slow controller: it covers an election.
	failoverReserve = 2 * time.Second
)

// lateness is how long after the end of their hold recent responses came: the highest value, which each response reduces by a quarter.
type lateness time.Duration

// observe takes in a Sync that was answered, or given up, after a time.
func (l *lateness) observe(took, hold time.Duration) {
	*l = max(*l-*l/4, lateness(took-hold))
}

// slack returns how long beyond its hold a Sync may take. It is not positive if the lease leaves no time to spare.
func (l lateness) slack(hold, leaseLeft time.Duration) time.Duration {
	return min(latenessFactor*time.Duration(l), spareTime(hold, leaseLeft))
}

// spareTime is the longest slack that the lease allows.
func spareTime(hold, leaseLeft time.Duration) time.Duration {
	return min(maxSlack, leaseLeft-hold-failoverReserve)
}
