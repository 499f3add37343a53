// Package oci finds the programs that containers need on a node, and says why a node cannot run containers.
//
// Callers: the agent, to advertise the node's ability, and muster-container. The package starts no process.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package oci
