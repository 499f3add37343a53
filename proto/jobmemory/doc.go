// Package jobmemory tells how much memory a job has for each CPU, for the commands and for the job's environment. It does no I/O.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package jobmemory
