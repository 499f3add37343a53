// Package restore reconciles a restored state with the nodes: it adopts work that still runs, and holds jobs that may have run.
//
// The open restore is a record of the state, which other parts read through records.OpenRestore.
//
// It is a part of the state machine; fsm/README.md shows its place.
package restore
