// Package sched is the planner. It decides which pending jobs start now, on which nodes and devices, which running jobs
// are preempted, and why every other job waits. README.md walks through one scheduling pass.
//
// A caller feeds a [View] with changes to nodes, partitions, jobs, allocations, quotas and advance reservations, and
// calls [View.Plan]. The resulting [Decisions] are proposals: the replicated state machine checks and applies them.
// sched/control does this on the leader, and sched/simulate does it in virtual time.
//
// The package is pure. It has no clock, randomness, goroutines or I/O, and it knows nothing of the replicated state's
// types. The same View and the same time give the same Decisions.
//
// Invariants:
//   - A job is placed whole or not at all, and its placement satisfies every constraint of its request.
//   - No device is allocated twice, except CPUs that a suspended job lends.
//   - A job never delays the backfill reservation or quota hold of a job ahead of it, unless it has the right to
//     preempt that job or victims are being preempted for it.
//   - A View that was fed by changes equals one built from scratch; [View.Dump] compares them.
//
// Some names differ from the standard terms: [Reservation] is a backfill reservation, [Window] an advance
// reservation, [Claim] a running job's allocation, [Yield] its preemption settings, and the policy [Promises] is
// conservative backfill.
//
// It is not meant for other programs.
package sched
