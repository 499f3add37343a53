// Package control is the leader's hands: while its controller leads, it plans and places jobs, starts gangs that are prepared, keeps
// track of which nodes are alive, declares the lost ones lost, releases idle and faulty nodes of pools, prunes what is old, compares the
// controllers' digests and looks after the members.
//
// All its memory belongs to one term and is gone with it: last-heard times, readiness, timers, back-offs. What a new leader
// needs, the next round of Syncs tells it. Every decision goes through the log with the term it was made in; the state machine
// checks it again and may refuse it. Between terms, Standby keeps a long queue translated for the planner, but decides nothing.
//
// Invariants:
//   - A batch of liveness is acknowledged only when an entry that was proposed after the batch came in has committed: a paused or deposed
//     leader grants nothing.
//   - A gang is started only when every node of it reports the current fence prepared.
//   - A silent node's tasks count as ended only as package internal/liveness decides.
//   - A new leader releases no node of a pool before a pass has seen the whole queue.
//   - Only package internal/mirror translates the state for the planner.
//   - A panic ends no controller. The loop starts again with new memory, and a job that causes the panic is set aside (culprits.go,
//     setaside.go). A panic in liveness discards the memory of the whole term, so no lease is granted from it.
//   - loops.go has the only list of the control loops. Manual runs each in virtual time, unless the list says why it cannot.
//   - Every goroutine belongs to the errgroup of Lead, which waits for all of them.
//
// cmd/muster-controller passes Lead to the replica; rpc/server calls ReportLiveness, JoinNode and Status. It calls no agents but the
// witnesses of silent nodes, and keeps nothing on disk.
//
// It is not meant for other programs.
package control
