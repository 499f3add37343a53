// Package wake has the ways in which goroutines wait: for a signal, for a time, for a retry with backoff and jitter, and for
// the restart of a loop that has panicked.
//
// It is not meant for other programs.
package wake
