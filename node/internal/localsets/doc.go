// Package localsets keeps jobs' local directories, and the local checkpoints in them.
//
// Each node of an attempt has a slot, its position in the node list, and commits one part for a training step. The parts of all slots
// are a set. One other node, the holder, fetches a copy of each part. Every node reports what it has to the attempt's first node, which
// answers with what to fetch next: the copies while the attempt runs (replication.go), and the parts of the newest complete set while
// a restart prepares (election.go). The controllers hear of a set only when an attempt is to resume from it.
//
// Invariants:
//   - A set is named by attempt, branch and step, so parts from before and after a rollback never mix.
//   - One set is replicated at a time, and no node evicts it meanwhile, however long its copies take.
//   - A set is offered for a resume only when every node has its own part of it.
//   - The newest replicated set is deleted only when a newer one is replicated, or when an attempt starts from another checkpoint.
//   - Files below a job's directory are read and written with the rights of its user, and no link leads out of it.
//   - All of this is a cache. Whatever fails, the election ends, and the controllers start the attempt from shared storage or hold it.
//
// Package node calls it. Follow, Choice, IsFetching, IdleJobs and Release do no I/O, and may be called with Agent.mu held.
package localsets
