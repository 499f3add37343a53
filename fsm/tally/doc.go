// Package tally counts what jobs have together: those of an account with everything below it, of a user in an account, of a quality of service, and
// those that hold a licence. fsm/quota compares the sums with the limits.
//
// Invariants: sums follow from jobs, attempts and recorded use alone, whatever the order in which these came, so that a restored replica has the
// same; a change costs the same however many jobs there are; a sum that is nothing is not kept.
//
// Called by fsm/state, which keeps one Tally beside its tables. It is no part of the digest, and reads no clock.
//
// It is not meant for other programs.
package tally
