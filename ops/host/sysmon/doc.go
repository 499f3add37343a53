// Package sysmon makes the Go runtime's monitor thread wake less often.
//
// While a process is active, that thread (sysmon) sleeps 20 µs at a time, and every blocking system call starts that anew. In
// processes that mostly pass messages and wait for the disk, its wake-ups are half of all context switches. In a virtual machine,
// where each timer is an exit to the hypervisor, they take a fifth of the CPU time. The runtime has no setting for this, so the
// package raises the thread's timer slack; see PR_SET_TIMERSLACK in prctl(2).
//
// The price: a processor whose goroutine blocks in a system call is handed to another thread up to a millisecond later.
//
// The controller, the agent and the supervisor call Relax. Nothing depends on its success.
//
// It is not meant for other programs.
package sysmon
