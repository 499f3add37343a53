// Package outcome says how a step or an attempt has really ended. An exit code of 0 is no success after a divergence or an interruption,
// and a program's error may be a fault of the cluster.
//
// It records findings and warnings, but never ends an attempt; package attempts does that with the Ending.
//
// It is a part of the state machine; fsm/README.md shows its place.
package outcome
