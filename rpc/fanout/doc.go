// Package fanout passes one call to many nodes of a step, through a tree of their agents. It has the caller's side of
// NodeService.FanOut, which srun and each relay share.
//
// Invariants:
//   - Every target gets exactly one result, unless the caller gives up first.
//   - The failure of a relay is never reported as a failure of a node below it.
//   - Nothing is retried or stored here. srun knows what it has received, and repairs the tree.
package fanout
