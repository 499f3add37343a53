// Package wake has the ways in which goroutines wait: for a signal, for a time, and for a randomized retry delay.
package wake
