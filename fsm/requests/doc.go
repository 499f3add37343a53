// Package requests makes repeated requests harmless. It owns the remembered answers, found by request id, and the idempotency keys of
// submissions.
//
// Invariants: an answer that is due to be forgotten counts as forgotten, whenever it is removed; one command expires a bounded number of
// records.
//
// fsm calls it around each command and each submitted job. It never applies a command.
package requests
