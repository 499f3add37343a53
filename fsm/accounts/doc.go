// Package accounts changes who may use how much: accounts, users and qualities of service, as a whole or not at all.
//
// Invariants: accounts form a tree below root; every name that is mentioned is there; every member of an account is a user with a default account that
// the user is in; nothing is removed that jobs, partitions or others need.
//
// Called by fsm, which stores what Change returns. A pure function of a view and a request.
//
// It is not meant for other programs.
package accounts
