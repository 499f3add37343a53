// Package access decides what a caller may do and see: roles, token ceilings and scopes, trusted hosts, private jobs, and whether a
// credential is still accepted.
//
// Invariant: a caller never has more rights than both the user and the credential give. Servers ask before a call, and Apply asks again
// with the same functions.
//
// It never changes the state; package identity stores the tokens and hosts that it reads. The table in fsm/operations.go says which check
// an operation needs.
package access
