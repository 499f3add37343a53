// Package pmi is the process manager interface of a step: what the ranks of an MPI program ask of whoever started them.
// It speaks both wire protocols that MPI libraries know, PMI-1 (lines) and PMI-2 (messages behind a six-digit length), on
// one socket for each task; the first command of the task says which.
//
// A Server answers the tasks of one node: who they are, where the others are (PMI_process_mapping), key-value pairs,
// attributes of the node, barriers. At every fence the servers of all nodes exchange the pairs that were put since the
// last one (Exchange). In a step of several nodes, each node is a Member of a tree (package steptree) over TCP,
// whose root is the step's first node. The step's PMIx server (package pmix) uses the same Member, through Shared.
//
// A member joins its own contribution to a fence with those of its children, and sends them to its parent in one frame. The
// root's result comes down the same links. Failures flood the tree, and a direct modex message follows the path between its
// two nodes. A star is the tree whose width covers all nodes; its frames are those of release 0.12.0.
//
// Invariants:
//   - A member has connections only to its parent and its children, and blames no other node for a missing connection.
//   - What a task sends costs it at most its own connection: messages, keys, values, stores and waiting requests are
//     bounded, and nobody waits for a task that does not read.
//   - A fence is numbered from 1. Contributions to it are idempotent, so a connection that broke is made again and
//     nothing is lost or doubled.
//   - A node does not end before its parent knows that it does, and its children have the last result. A parent that refuses
//     connections has ended. What a task said last is heard though it has left.
//   - Pairs live in the servers. They do not depend on rank 0 or any other task being alive.
//   - A fence that cannot complete, because a task or a node has left, ends the step with a sentence; silence alone, as
//     of a stopped process, does not. Connections that are gone matter only while a fence waits for their node.
//   - Nodes prove to each other that they know the step's key, and every frame carries a code made with it. Nothing of a
//     step is told to, or taken from, anybody else. Frames are not encrypted: what ranks put there, they also say to each
//     other in the clear.
//   - Everything that was started ends in Close.
//
// Starting further processes (MPI_Comm_spawn) and publishing names are answered with an error, as the protocols foresee.
//
// Word of a failure goes through the tree. Where a node on the way has ended, or a connection is missing, it goes through the
// controllers: the supervisor that finds it tells its agent, too. The tree is never repaired around a node, because every fence
// needs that node's tasks.
//
// It is called by node/run/supervise. It never starts or ends processes itself, and never reads the environment or files.
//
// It is not meant for other programs.
package pmi
