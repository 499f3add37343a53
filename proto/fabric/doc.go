// Package fabric knows the network of a cluster as a tree of switches and as blocks, and judges what jobs ask of it and what
// the cluster enforces on them.
//
// A block is a set of nodes with the fastest network among them: an NVLink domain, a rack. A node is at one leaf switch and in at most one
// block. Both come from the configuration or, where that does not know a node, from what the node reports.
//
// Invariants: the functions are pure; a Map that New returns is a forest: no switch is below itself or below two.
//
// The state machine refuses by it, and the planner chooses by it.
//
// It is not meant for other programs.
package fabric
