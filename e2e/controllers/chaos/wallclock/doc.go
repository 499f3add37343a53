// Package wallclock shifts the wall clock that one process sees. The machine's clock and all other processes are untouched.
//
// Time namespaces do not cover the wall clock, and Go programs ignore LD_PRELOAD. So Shift redirects clock_gettime in the process's
// private copy of the vDSO, the way a debugger sets a breakpoint. Programs that the process starts see the real time. Only amd64 is
// supported.
//
// It is not meant for other programs.
package wallclock
