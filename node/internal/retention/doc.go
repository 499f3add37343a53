// Package retention decides when the agent sweeps its finished steps and attempts, and how many of them a sweep removes. Their
// spooled output can be read until then.
//
// Invariant: after a sweep the finished items are within all three Limits, and the oldest went first.
//
// Package node decides what counts as finished and removes the files. A Policy has no lock; Agent.mu guards it.
package retention
