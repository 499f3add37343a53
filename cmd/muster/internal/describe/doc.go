// Package describe writes jobs, steps, times and durations in the words that all commands of muster use.
//
// It is called by the command packages beside it. It prints nothing, reads no clock, and never asks the cluster.
package describe
