// Package progress hears the heartbeats of the jobs on a node, tells the controllers now and then that there were some, and finds out when
// they have stopped although the job goes on.
//
// Invariants:
//   - Only silence that was watched counts: while the machine or the agent stood still nothing did, and an agent that is started again begins to
//     count anew, with the rhythm that the job had.
//   - Only the attempt's first node judges. It hears its own tasks at once and those of other nodes through the controllers, where each node
//     tells once a minute: so an attempt hangs only if all nodes that ever heard of progress are silent.
//   - A job is judged by its own rhythm only once it has one, and begins a new one when a step of it has ended.
//   - A heartbeat costs a map entry: nothing is written for it.
//
// It is called by package node. It ends nothing: it reports, and the controllers decide.
//
// It is not meant for other programs.
package progress
