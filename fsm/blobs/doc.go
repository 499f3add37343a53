// Package blobs owns the stored contents: scripts, environments, outputs, and unfinished uploads.
//
// Invariants: a complete blob has the SHA-256 that names it; a blob that a record refers to is never removed; knowing a hash gives no
// user the contents.
//
// fsm and packages outputs and archive call Hold for each reference that they store, and Release when they drop it. It never looks at the
// records that refer to a blob.
package blobs
