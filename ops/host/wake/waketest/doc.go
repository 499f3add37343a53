// Package waketest waits in tests for conditions that have no channel to wait on, such as a file or a process.
//
// It is not meant for other programs.
package waketest
