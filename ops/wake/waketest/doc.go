// Package waketest waits in tests for conditions that have no channel to wait on, such as a file or a process.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package waketest
