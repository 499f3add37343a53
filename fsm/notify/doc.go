// Package notify owns the webhooks with their backlogs, and the mail queue with its timers. It turns changes of jobs and nodes into
// events and messages.
//
// Invariants: an event is stored by the command that causes it; every queue is bounded, keeps final states first, and
// names what it drops.
//
// fsm calls JobChanged and NodeChanged after it has stored a record. The package never changes a job or node, and never delivers: the
// leader does, and reports by a command.
package notify
