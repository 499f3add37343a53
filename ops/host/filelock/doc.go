// Package filelock takes flock(2) locks on files that the caller has opened, because it also reads or writes them, checks their
// owner, or passes them to a child. Code that only locks a path uses github.com/gofrs/flock, which takes the same kind of lock.
//
// It is not meant for other programs.
package filelock
