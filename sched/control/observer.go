package control

import "time"

// Observer is told what the leader's control loops do, so that monitoring needs none of their locks. Its methods must not wait.
type Observer interface {
	// PassEnded is called after each scheduling pass, with the time that it computed and its numbers of jobs.
	PassEnded(took time.Duration, considered, placed int)
	// LeasesGranted is called with the number of Syncs for which a lease may be granted.
	LeasesGranted(count int)
	// LeasesSurveyed is called with the numbers of nodes whose lease is overdue and has expired.
	LeasesSurveyed(overdue, expired int)
	// AlarmChecked is called whenever the condition of an alarm was evaluated. There are about ten keys.
	AlarmChecked(key string, raised bool)
}

// LeaseObserver is an Observer that also follows how close leases come to their end.
type LeaseObserver interface {
	// LeastLeaseLeft is called with the least that was left of any lease at its renewal since the last call, and the length of a lease.
	// left is 0 if a lease had expired.
	LeastLeaseLeft(left, length time.Duration)
}
