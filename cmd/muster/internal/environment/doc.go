// Package environment is `muster env`: it edits a partition's default image, and keeps each result as a version.
//
// Invariants:
//   - A version's file never changes, and its number is not used again. Jobs name that file, so they keep their version.
//   - The partition moves to an edit's result only if it still has the version that the edit began with.
//   - Edits, rollbacks and pruning hold the lock of the partition's directory.
package environment
