// Package jobmemory tells how much memory a job has for each CPU, for the commands and for the job's environment. It does no I/O.
//
// It is not meant for other programs.
package jobmemory
