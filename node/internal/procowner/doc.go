// Package procowner reads a process's files in /proc as the user who owns it.
//
// Root without CAP_SYS_PTRACE, as in a default pod, may not read the environment, the counters or the descriptors of another
// user's process. The kernel lets it as soon as its ids for access to files are that user's.
//
// Invariants:
//   - Only one thread changes, only its ids for files, and only during the call. The user cannot signal or trace that thread.
//   - A caller that is not root, or that has the capability, does not change at all.
package procowner
