// Package power keeps the records and power states of the nodes of pools.
//
// It calls no provider: the leader does that between the steps of ChangePower.
//
// It is a part of the state machine; fsm/README.md shows its place.
package power
