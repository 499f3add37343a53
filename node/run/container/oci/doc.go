// Package oci finds the programs that containers need on a node, and says why a node cannot run containers.
//
// Callers: the agent, to advertise the node's ability, and muster-container. The package starts no process.
//
// It is not meant for other programs.
package oci
