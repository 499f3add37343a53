// Package updates applies what users ask of their jobs: cancel, signal, hold, requeue, restart, resize, edit, and the publication of outputs.
//
// It is a part of the state machine; fsm/README.md shows its place.
package updates
