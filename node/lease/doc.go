// Package lease keeps the node's lease and its fencing deadline. The node may start work until the lease ends. At the deadline, one
// fence window later, self-fencing steps are killed, because the controllers may then restart their jobs elsewhere.
//
// Invariants:
//   - All times are on the boot-time clock, which also runs while the machine is suspended.
//   - A lease counts from when its Sync was sent, so it ends on the node no later than on the controllers.
//   - The end and the deadline never move back. Witnesses or peers can move the deadline, but never the end.
//   - Each new end and deadline is shared with the node's other process (agent or lease keeper) before LastGrant can echo it.
//
// A Lease has no lock and no goroutine. Package holder guards it.
package lease
