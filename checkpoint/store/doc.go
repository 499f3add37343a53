// Package store looks at checkpoints where they lie: it finds them, compares them with what the ledger says before a job resumes, and removes
// those that retention gives up. The rules are checkpoint/layout's.
//
// Shared file systems hang, sometimes for ever, and they may only show a user's files to that user. So nothing is done in the calling process: a
// child (this program again; Main takes it over) runs as the job's user, with bounded memory and low priority. A call returns when
// the file system has not answered for a while, even if the kernel can't end the child; while such a child is left, further calls for the same directories are refused
// at once instead of adding to it.
//
// Invariants: only directories that the caller names are looked at; files are removed below them only, never through a link, and never the
// directories themselves; contents are never executed, unpickled or changed. What is set aside follows the rules of internal/aside instead.
//
// Called by the agent and by the commands that look at a checkpoint for a user.
//
// It is not meant for other programs.
package store
