// Package notice writes down for a job's tasks that the job is about to be ended, so that it can save and leave.
//
// Invariants: a reader finds the whole notice or none. Only the job's user and root can read it. What it says is JSON for programs in any
// language; keys are only ever added.
//
// It is called by package node, which tells tasks the file's name in MUSTER_NOTICE_FILE from their beginning on.
//
// It is not meant for other programs.
package notice
