// Package leasemodel checks a model of the lease protocol (docs/dev/leases.md) exhaustively with the model checker Spin. The model is
// testdata/lease.pml, and testdata/scenarios.pml sets its sizes. The tests show that:
//
//   - the leader never confirms cleanup by time while the node's tasks can run (guarantee G2);
//   - a node that reaches a quorum of its witnesses in time never self-fences (G3);
//   - the model is not vacuous: it fences a node in every scenario, and keeps one running through several extensions;
//   - each planted flaw produces a counterexample.
//
// The model is not generated from the code. Its steps name the functions that they stand for, so change both together. It leaves
// out stretched leases, restores, revocation, overlapping Syncs of one node, and how the leader counts the peers of a node that polls.
//
// To read a counterexample, run this in a copy of testdata. -m bounds the length of the trace; raise it if none is found.
//
//	flags="-DSCENARIO_REPLACE -DFLAW_DROPS_UNCONFIRMED_SET"
//	spin $flags -a lease.pml && cc -DSAFETY -DNOREDUCE -DREACH -o pan pan.c && ./pan -m15 && spin $flags -T -t lease.pml
//
// The package has no code of its own. Its tests skip if spin or cc is missing.
package leasemodel
