// Package ledger owns each job's ledger of checkpoints: it enters, pins, skips and prunes entries, rolls them back, and records which job wrote each.
//
// Invariants: a ledger has one entry for a path; the newest complete entry of an unfinished job cannot be pruned.
//
// fsm calls it after it has checked that the reporting attempt may write. It never changes a job or an attempt, and never reads a file.
package ledger
