// Package jobview finds a job or a step in a view as a caller may see it, and lists where it runs.
//
// Invariant: a job that private_jobs hides gets the same refusal as one that does not exist.
//
// The handlers of rpc/server and its parts call it. It keeps no state, and never reads the archive.
package jobview
