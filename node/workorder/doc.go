// Package workorder reads the controllers' order for an attempt (DesiredAttempt): which placement it names, what its step runs, where
// that step's files are, and which time limits apply.
//
// A function that speaks of "the step" takes an order with exactly one step, as the step's record has it. The package is pure. The agent
// and its parts import it.
package workorder
