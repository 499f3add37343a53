// Package replicatest applies commands to the real state machine without Raft, for tests of the leader's loops.
package replicatest
