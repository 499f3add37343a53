// Package progress takes in what nodes observe of a program: checkpoints, training steps, losses, output and silences. It ends attempts
// that hang or diverge, and chooses the checkpoint from which an attempt resumes.
//
// It is a part of the state machine; fsm/README.md shows its place.
package progress
