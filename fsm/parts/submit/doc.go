// Package submit admits and stores new jobs: those of users, and the evaluation jobs of a training's checkpoints.
//
// It is a part of the state machine; fsm/README.md shows its place.
package submit
