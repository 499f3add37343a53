// Package waketest waits in tests for conditions that have no channel to wait on, such as a file or a process.
package waketest
