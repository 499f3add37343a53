// Package membership knows which cluster a node belongs to, the addresses of its controllers, which of them is in use, and the
// newest position in the cluster's history that the node has seen. It keeps the files "cluster" and "position".
//
// Invariants:
//   - A node that has joined a cluster refuses every other one, until `muster-agent leave`.
//   - The position never moves back, so controllers whose state was rolled back can find that out from the node.
//   - A slow disk never delays a Sync: the files are written outside the lock that Syncs take.
//
// A Membership has its own locks and is safe for concurrent use. It makes no network calls; package contact does.
package membership
