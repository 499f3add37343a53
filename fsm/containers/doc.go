// Package containers checks the container options of jobs and partitions, and says which container each part of a step gets.
//
// Invariant: no step with a container is placed on a node that cannot run one. fsm and packages admission and clusterconfig call it. It
// never changes the state.
package containers
