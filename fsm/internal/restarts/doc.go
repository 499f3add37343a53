// Package restarts checks the requests to restart a job in place, and merges them.
//
// Invariants: a request's changes wait in the job's last attempt, and hold their blobs there, until every attempt has ended on all its
// nodes. A running attempt therefore never sees another script, checkpoint directory or rule of self-fencing than it began with.
//
// fsm calls it. It changes no job and no attempt.
package restarts
