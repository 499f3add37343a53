// Package hub wakes the long polls of nodes and jobs.
//
// Invariant: a long poll wakes only when something of its own has changed, or when the changes are no longer known.
//
// rpc/server runs it; agents and jobquery wait on it. It never says what has changed: a waiter reads the newest view.
package hub
