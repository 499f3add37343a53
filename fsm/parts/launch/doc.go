// Package launch checks and carries out the leader's decisions about attempts: placement, start, preemption, spares and replacements.
// It also creates and starts steps.
//
// The planner may have read an older state, so every fact is checked again.
//
// It is a part of the state machine; fsm/README.md shows its place.
package launch
