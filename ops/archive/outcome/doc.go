// Package outcome finds out how the archived jobs ended that a command's dependencies name, for the command to carry to Apply.
//
// An array may have a million records and a log entry has 256 KiB, so elements that ended alike are merged as far as the conditions
// cannot tell the difference.
//
// It is not meant for other programs.
package outcome
