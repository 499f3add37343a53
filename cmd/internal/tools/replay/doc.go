// Package replay is muster simulate: it reads the files that say what is simulated, has sched/simulate replay them, and shows the result as
// a table, a picture or a page.
//
// Invariants: a field that nobody knows is an error, in every file; no file is written unless its name was given.
//
// It is called by cmd/muster. It asks no cluster.
package replay
