// Package fairqueue bounds the CPU time that one kind of expensive request takes, and divides it fairly between users.
// The controller uses it for large listings.
//
// Invariants:
//   - At most Config.Slots requests work at a time.
//   - Of the waiting requests, that of the user who has been served least goes first, however many requests others queue.
//   - While the queue is crowded and other work competes, the requests together use at most Config.Cores. A few users
//     are never paced, and neither is anybody on an otherwise idle server.
//   - A user who returns after an absence goes ahead of those who poll, for a few seconds.
package fairqueue
