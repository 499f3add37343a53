// Package runlog keeps a node's list of the attempts that it has started and forgotten. After a restore the list tells the
// controllers which of the restored jobs have run.
//
// Invariant: together with the agent's records, the file names every attempt that was started after the revision in its first
// entry. Whenever that may not hold (a failed write, a damaged file, a reboot, which may lose writes), the log restarts at a
// later revision. Controllers whose restored state is older than that revision then hold every job that waits.
//
// Only package node calls it, under the agent's lock.
package runlog
