// Package store keeps one controller's finished jobs, their blobs and the audit log in an SQLite file.
//
// Every row names the last batch that carried it. A batch is a time in nanoseconds, so the same column decides which version of a
// job wins, what a lagging controller lacks, and what has expired. Writing a row twice changes nothing.
//
// Invariant: the store holds every batch up to Mark.CompleteThrough, and the mark is on disk only after those rows are.
//
// One goroutine writes, and any number read without blocking it. SQLite has no checksums, so every record carries its own.
// The package knows nothing of Raft or the state: package archive decides what is written and when the store may answer.
//
// It is not meant for other programs.
package store
