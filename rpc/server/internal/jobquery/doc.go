// Package jobquery answers questions about jobs, from the state and from the archive: listings, single jobs, watches, waits, logs,
// goodput, usage and GPU use.
//
// Invariants:
//   - Jobs are found by a matcher or checked with jobview or access.MaySeeJob, so none that private_jobs hides is returned.
//   - A large listing waits for its turn (list_large.go), and is never older than the call.
//
// rpc/server registers it, and jobchange has it resolve the filter of a cancellation. It never proposes a command.
package jobquery
