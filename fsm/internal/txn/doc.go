// Package txn is what the packages below fsm get of the state machine: one command with the state and the revision, and the form
// of a refusal.
//
// Invariant: a command that is refused has changed nothing, so a handler checks everything before it stores anything.
//
// Only fsm makes a Tx. A Tx has no way back into fsm, so a package that gets only a Tx cannot change a job or node by the rules for those;
// fsm/parts/store has them.
package txn
