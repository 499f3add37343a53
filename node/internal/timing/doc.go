// Package timing works out a step's time limit and the warning signals before it (--signal), as its supervisor is told them.
//
// As in Slurm, a signal for a job's steps leaves its batch script alone. If the job's policy acts on a notice, the programs that the
// script runs without srun get the signal too, if they handle it.
//
// It is pure: the agent describes a step as a value.
package timing
