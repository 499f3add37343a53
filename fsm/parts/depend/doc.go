// Package depend splits job arrays into records, and resolves dependencies in the entry in which the other job starts or ends.
//
// It changes only jobs that have no nodes.
//
// It is a part of the state machine; fsm/README.md shows its place.
package depend
