// Package upgrade plans and drives a rolling change of release: controllers one at a time, agents in batches.
//
// Next is a pure function of what the cluster reports, and Driver asks it again after every step. An interrupted run
// therefore continues where it stopped, and needs no state of its own.
//
// Invariants:
//   - No step stops a controller that the quorum needs, unless the operator allowed an outage.
//   - Only calls of the oldest supported release are used, because the cluster may still run it.
//   - No node is drained, and the feature level is never raised here.
//
// `muster cluster upgrade` calls it. The site's command installs the programs; this package never does.
package upgrade
