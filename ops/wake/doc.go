// Package wake has the ways in which goroutines wait: for a signal, for a time, and for a randomized retry delay.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package wake
