// Package recovery has the rules of recovery that need no state machine: what follows on a failed attempt by its class, the budgets and the
// progress of its job; how checkpoints are entered into a ledger and which one an attempt resumes from; and which policies are sensible.
//
// Everything is a pure function over the API's messages, which it never changes: lists and entries that differ are new. fsm calls it from
// Apply; what it returns is part of the replicated state, so that a changed answer is a new feature level. `muster doctor` shares PlanPairTests.
//
// It is not meant for other programs.
package recovery
