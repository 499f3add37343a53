// Package peers is the agent's view of the other nodes. A Book has their addresses. A Poller asks them, while this node has no
// lease, whether they have none either. A Prober checks for the controllers whether a silent node can be reached from here. The
// protocol and the decision are in package node/lease/witness. Paths checks the network to the other nodes of a job.
//
// Invariants:
//   - The book is on disk, so that a restarted agent and the supervisors can ask peers while no controller answers.
//   - The word of peers moves only the fencing deadline. It never grants a lease.
//
// Poller and Prober have their own locks, which they hold neither during a call to a peer nor during a callback that may block.
package peers
