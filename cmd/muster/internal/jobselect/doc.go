// Package jobselect finds the jobs that a command line means: by id, by array element, by filter flags, or the job in which the command runs.
//
// It is called by the command packages beside it. It asks the cluster only for what this host cannot resolve and for listings, and changes
// nothing.
package jobselect
