// Package diagnosis decides why an attempt or a replica group has failed, and what follows.
//
//	failure --> Open --> evidence from the nodes --> Diagnose --> class, blamed nodes, action
//
// Diagnose (tables.go) is a pure function of a Case. It goes through three tables: causes, actions and
// adjustments. docs/reference/recovery.md has their main rows. Each has a file for its general rows, and each
// remedy has one for its own, such as outages.go. evidence.go, cases.go and starts.go read a Case from the state.
// suspicion.go decides afterwards whether a replaced node was at fault.
//
// Invariants:
//   - A diagnosis is made once. Nothing revises it.
//   - A new row must not match at a released feature level. released_test.go checks that.
//   - Every row that restarts without progress is bounded by a count or a time of the FailureStreak, so a job that keeps failing is held.
//     Only the cluster's requeue_exit is unbounded, as in Slurm.
//
// fsm calls it from feature level 10 on, and carries the result out. It changes no state.
package diagnosis
