// Package rolestate has the rules for the roles of a running attempt: where their replicas are, whether they are ready, and what
// is due for them. It only reads the state. Package fsm/parts/services carries its plans out.
//
// Invariants:
//   - The replicas of a role are in the order of its component's slots, and each has the role's group size of them.
//   - A replica has at most one live step.
//   - An address is shown only while the attempt runs, and the replica's step runs and was not told to end.
//   - A plan follows from the state alone, so an event that is missed only delays it until the leader's next look.
package rolestate
