// Package install has the commands that set up, run and examine this host: init, join, host, doctor, links, import and pam-check.
//
// It is called by cmd/muster. It has the flags and the output; the work is done under cmd/internal/host and cmd/internal/slurm.
package install
