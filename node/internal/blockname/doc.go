// Package blockname finds the topology block of the agent's node, by the rule that the controllers use: the block that the
// cluster's topology gives it, or else the one that the node declares.
//
// It is called by package node for the environment of each step. It never asks the cluster.
package blockname
