// Package dev runs a real Muster cluster on one machine: real controllers, real agents, real processes on loopback
// addresses. Only the hardware of its nodes is declared rather than detected. The commands `muster dev …`, the demo and,
// through the binary, every whole-system test use it.
//
// Invariants:
//   - Addresses are chosen once and kept over restarts of processes.
//   - Down leaves no process behind, also none of jobs, and may be repeated.
//
// It plans a cluster and asks its controllers. It never signals a process itself: package localcluster does.
package dev
