// Package reservations owns the advance reservations: it checks and stores them, chooses their nodes, and says which nodes a job may have
// beside them.
//
// Invariant: every change of a reservation goes through a Table, so its cached book agrees with the state.
//
// fsm holds the Table, and package admission checks submissions. The package never changes a job; fsm/reserve has the arithmetic of
// times.
package reservations
