// Package runs treats the attempts of an --auto-resume job as one run.
//
// A new job starts only if its whole time limit fits. A run that restarts takes the time that there is: it starts across
// maintenance, for which the leader gives it notice, and any other bound in time caps its attempt. The package also says
// when the owner is warned of a run's end, and what a person can do for a run that does not restart.
//
// Invariant: while JobStatus.cap is set, JobStatus.time_limit_s is the attempt's limit, and the job's own limit is in the
// cap. So every command shows the limit in force, and supervisors enforce a cap even when no controller answers.
//
// The functions only read the state. Apply stores their answers, and the leader calls them to learn when a review is due.
package runs
