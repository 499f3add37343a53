// Package schedule writes a controller's periodic backups and deletes old ones.
//
// Every controller runs a Scheduler. Each writes to its own copy of a directory; only the leader writes to S3. A Scheduler
// remembers nothing: whether a backup is due follows from what the destination holds, so restarts and leader changes neither
// skip nor repeat one.
//
// Invariant: retention deletes only scheduled backups of this cluster and incarnation that still have the name Muster gave them, and
// only after a backup that stays was read back intact.
//
// It is not meant for other programs.
package schedule
