// Package archive owns what the state knows of the history stores: the open batch, recent recalls, and the stand-ins for archived jobs.
//
// Invariant: a job leaves the state only as every controller has copied it.
//
// fsm calls it for OpenBatch, ReleaseBatch and RecallJobs, and around commands that carry an ArchiveLookup. It never reads a history
// store, and never touches an unfinished job.
package archive
