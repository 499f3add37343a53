// Package quick is muster-slurm: the Slurm-named commands that only ask the controllers, in a program that starts quickly.
//
// A command sends its calls over the local agent's socket, and the agent forwards them on connections that are already open. The
// program therefore links neither TLS nor net/http. Its sibling muster-srun has both. That program takes over the commands that talk to
// nodes (srun, salloc, …), and makes every call that the agent does not get answered: see package directcall.
//
// Invariants: a request is encoded once, so every try has the same request id; an error says that a request had no effect only if
// that holds for all tries.
//
// It is called by cmd/muster-slurm, and by package slurm for its list of commands.
package quick
