// Package fit answers "can this job ever run?". A Checker asks the planner about a copy of the cluster in which every node is up and
// idle, caches the verdict by request class, and words a refusal with its cause and a remedy.
//
// Invariants:
//   - The planner decides whether nodes are large enough. Arithmetic on their sizes only chooses the clearest message.
//   - A remedy that names an option was tried, and fits.
//   - A cached verdict is dropped when the nodes, configuration or reservations change in a way that could alter it.
//
// sched/control calls it for each submission and for previews of a configuration, on any controller and from any goroutine. It ignores
// the queue and the health of nodes, reads no clock and proposes nothing.
package fit
