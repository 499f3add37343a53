// Package mirror translates the replicated state into the planner's types, and the planner's placements and reasons back. A Mirror keeps
// a sched.View up to date from the state's changes. The functions translate single records, for callers that build a view of their own.
//
// Invariants:
//   - A view fed by changes equals one translated from scratch.
//   - One call translates at most SliceOfJobs of the jobs that did not change. Jobs that have nodes are always translated at once.
//   - While the view lacks pending jobs, Plan places only jobs that keep nodes from their last attempt.
//
// sched/control has one Mirror each for the planner, the standby, the launch barrier and every question; package fit uses the functions,
// and package prospect has idle mirrors.
// A Mirror belongs to one goroutine at a time. The package reads no clock and proposes nothing.
package mirror
