// Package dropped keeps a bounded record of the notifications that were lost, and words it.
//
// Invariant: the ranges of a type contain the job of each of its events.
//
// The state machine adds to it for webhooks and mail; alarms, chat messages and commands describe it. It does no I/O.
package dropped
