// Package failures collects the evidence about a failed attempt or replica group, and carries out the diagnosis. It also follows drills,
// and whether a remedy has worked.
//
// The rules themselves are the tables of fsm/internal/diagnosis.
//
// It is a part of the state machine; fsm/README.md shows its place.
package failures
