// Package startcheck has the checks with which `muster start` begins: storage, ports, GPUs and the container runtime.
//
// A check returns a finding in the form of `muster doctor`, with a cause and a remedy. Results collects the findings of
// all nodes, and leaves out the nodes with a failure. Package personal runs the checks on the nodes and carries their
// findings.
//
// Invariants:
//   - Slowness is a warning. Only an error, or no answer at all, is a failure.
//   - The work of a node does not grow with the allocation, and only the controllers' nodes write to shared storage.
package startcheck
