// Package attempts ends attempts and steps, takes nodes out of them, confirms their cleanup, and requeues or ends their jobs.
//
// Invariant: every end of an attempt goes through Manager.Finish. Why it failed is left to the Diagnoser.
//
// It is a part of the state machine; fsm/README.md shows its place.
package attempts
