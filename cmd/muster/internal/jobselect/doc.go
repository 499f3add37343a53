// Package jobselect finds the jobs that a command line means: by id, by array element, by filter flags, or the job in which the command runs.
//
// It is called by the command packages beside it. It asks the cluster only for what this host cannot resolve and for listings, and changes
// nothing. CheckRestart is for the commands that are about to stop the job that they have found.
package jobselect
