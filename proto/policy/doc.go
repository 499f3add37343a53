// Package policy says what Muster may do to a job or its files. Its table has a row for each kind of finding, and ResponseTo is the only
// place that reads a job's options to decide whether a finding may lead to an action.
//
// Invariants:
//   - ResponseTo gives a job without a stored policy what feature level 11 did. Apply calls it, so that must never change.
//   - The defaults are used only by Resolve, before a job is proposed. A new default therefore needs no feature level.
//
// It never reads files or state. It is not meant for other programs.
package policy
