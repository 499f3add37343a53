// Package jobmail has the notation of a job's mail: the event types as --mail-type spells them, and the rule for recipients.
//
// The commands, the state machine and the leader share it. A recipient becomes an argument of the site's mail program, which runs
// as the controller's user, so only text that no mail program reads as an option, a file or a command is a recipient.
//
// It is not meant for other programs.
package jobmail
