// Package slurmnames is the one list of the Slurm-named commands. The Makefile reads names.txt too.
package slurmnames
