// Package replicatest applies commands to the real state machine without Raft, for tests of the leader's loops.
//
// It is not meant for other programs.
package replicatest
