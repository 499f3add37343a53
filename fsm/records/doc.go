// Package records answers small questions about stored records that several packages ask: revisions, times, placements, partitions,
// controllers and the last restore.
//
// fsm and the packages below fsm/internal call it. It never changes the state, and has no rule of its own.
package records
