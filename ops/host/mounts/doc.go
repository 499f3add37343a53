// Package mounts finds out which mounts a path is on, and whether one of them is missing, stale or failing.
//
// A missing mount leaves an ordinary directory behind, so it can only be recognised by comparing with where mounts are expected.
// The caller supplies those expectations: what a job saw earlier, and what the node knows.
//
// The package only reads. Its calls use the caller's rights and block as long as the file system does; agents run them under a
// time limit.
//
// It is not meant for other programs.
package mounts
