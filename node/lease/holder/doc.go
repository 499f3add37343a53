// Package holder holds the lease of one agent or lease keeper. It takes the grants from Syncs, notices when the lease ends, asks the
// node's witnesses or peers for a later fencing deadline, and answers other nodes as their witness. Package lease has the arithmetic.
//
// Invariants:
//   - The deadline moves together with the steps' deadlines: by ApplyGrant, which the agent calls under its lock, or inside
//     Config.MoveDeadline. AdoptDeadline is the exception, for a deadline that a supervisor has already.
//   - The Holder's lock is not held during Config.Work or Config.MoveDeadline. So the agent may call it under its own lock.
package holder
