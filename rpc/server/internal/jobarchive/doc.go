// Package jobarchive finds the jobs and blobs that have left the state for this controller's history store.
//
// Invariant: a read takes its view first and the store second. The store then has everything that the view lacks, and where both
// have a job the view's version counts, so a job that moves meanwhile is seen exactly once.
//
// rpc/server, jobquery and jobchange call it. It never writes, and only VisibleJob checks the caller's rights.
package jobarchive
