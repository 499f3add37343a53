// Package readiness probes the replicas of which this is the first node, and reports when one becomes ready or stops being ready.
//
// Invariants:
//   - A TCP or HTTP probe connects only to this node's task address and the replica's port, and sends no credentials.
//   - A command runs as the job's user, and outside the job's steps, so that it is no sign of their work.
//   - A report has no output of the job, because whoever may see the job may read it.
//   - Nothing is stored. A new agent, a lease keeper and a resumed job begin anew, and report the present state once.
package readiness
