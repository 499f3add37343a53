// Package replicatest applies commands to the real state machine without Raft, for tests of the leader's loops.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package replicatest
