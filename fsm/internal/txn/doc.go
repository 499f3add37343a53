// Package txn is what the packages below fsm/internal get of the state machine: one command with the state and the revision, and the form
// of a refusal.
//
// Invariant: a command that is refused has changed nothing, so a handler checks everything before it stores anything.
//
// Only fsm makes a Tx. A Tx has no way back into fsm, so a package that gets one cannot change a job or node by the rules for those.
package txn
