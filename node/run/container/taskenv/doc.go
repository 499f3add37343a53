// Package taskenv computes the environment of a task in a container, by the rules of Pyxis and enroot.
//
// Invariant: a container never replaces a variable by which Slurm's commands, MPI or Muster know the task.
//
// Callers: the supervisor, for each task, and muster-container, for the entrypoint. The package does no I/O.
//
// It is not meant for other programs.
package taskenv
