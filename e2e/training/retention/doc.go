// Package retention tests that retention never deletes the only copy of anything: over random directory trees against an oracle that knows
// what was saved, and with real clusters.
package retention
