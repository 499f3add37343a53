// Package core gives handlers the replicated state: views as fresh as a request demands, commands applied by whichever controller
// leads, and the refusals for what can go wrong with either. It also knows the other controllers, and when this one shuts down.
//
// Invariants:
//   - A write is answered only with the result of Apply: after commit, by the leader. A follower passes it on; while no
//     leader is known it waits, until the caller's deadline.
//   - A command is proposed a second time only if it carries a request id, or does the same when applied twice.
//   - A linearizable read takes its index from the leader after the call came in, never from this controller's memory.
//     Concurrent reads share one question.
//
// rpc/server and its parts call it. They hold the concrete Controller: through an interface, the closures of OnLeader would be
// allocated for every call. It serves no procedure, and imports no other part.
package core
