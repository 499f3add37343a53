// Package drills has the rules for a failure that a job's owner orders as a test.
//
// Invariants:
//   - A drilled crash always restarts the job in place, blames no node and counts towards no limit. What a real crash
//     would have done instead is recorded with the drill.
//   - Only the drilled attempt is excused, and only while nothing shows a failure of a node or of the training.
//
// Apply calls it. It changes no state.
package drills
