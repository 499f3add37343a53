// Package checkpoints is the agent's hook for the checkpoints of jobs. It tells package ledger when to scan shared
// storage (shared.go), and package localsets which attempts keep checkpoints on the node's disk (local.go).
//
// The last scan of an attempt follows the removal of its cgroups, when nothing can write any more. It precedes the
// epilog, which may unmount the job's storage.
package checkpoints
