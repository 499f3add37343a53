// Package steptree arranges the nodes of a step in a tree, so that no process talks to all of them.
//
// A subtree is a run of consecutive nodes, and the first node of a run is the parent of the others. Neighbours in a step's
// order are usually neighbours in the network, so most links stay below one switch.
//
// The package is pure. srun, the agents and the supervisors of one step may be of different releases, so the shape of a tree
// must not change.
package steptree
