// Package nodes lets nodes join, and drains, loses, fences, reboots, repairs and removes them.
//
// What a pool's node needs besides is left to Pools.
//
// It is a part of the state machine; fsm/README.md shows its place.
package nodes
