// Package records answers small questions about stored records that several packages ask: revisions, times, placements, notices,
// partitions, controllers and the last restore. It also has the short names of common enum values.
//
// The state machine and the readers of its views call it. It never changes the state, and has no rule of its own.
package records
