// Package devices allocates and frees the CPUs, GPUs and memory of nodes, keeps nodes for a restart, suspends attempts, and charges usage.
//
// It decides nothing about the end of an attempt; package attempts tells it when a node's cleanup is confirmed.
//
// It is a part of the state machine; fsm/README.md shows its place.
package devices
