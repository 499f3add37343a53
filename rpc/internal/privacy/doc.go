// Package privacy takes out of answers what a caller may not see: the jobs that the setting private_jobs hides, and the data
// of other users' jobs.
//
// Package fsm decides who may see a job. This package applies that decision to many jobs at once, and takes the ids of hidden jobs
// out of the records that the caller may see: a pending reason, a node, a plan. It never modifies a record of the state.
package privacy
