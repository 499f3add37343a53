// Package slurmimport converts Slurm's configuration files into a cluster file and the agents' options.
//
// Invariant: nothing is dropped silently. Every KEY=VALUE that is read is a field. A converter takes the fields that it carries
// over, and each field that is left at the end becomes a note with its file and line.
//
// It is called by "muster import slurm". It only reads files: it needs neither Slurm nor a cluster.
package slurmimport
