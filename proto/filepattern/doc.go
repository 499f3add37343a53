// Package filepattern expands Slurm's filename patterns, such as "%x-%j.out". The agent uses it for the files that nodes
// open, and srun for the files that srun opens itself.
//
// Package checkpoint has its own matcher for these patterns: Apply calls it, so its results must never change.
//
// It is not meant for other programs.
package filepattern
