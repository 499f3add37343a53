// Package agentsocket makes unary Connect calls on the local agent's Unix socket, and lists the procedures that an agent forwards
// from there to a controller.
//
// It speaks just the HTTP/1.1 that such a call needs. Linking and first using net/http would take a third of a command's run time.
//
// Invariants: a call is tried once; a response is returned only if it arrived whole.
//
// It is called by rpc/client and by the Slurm-named commands. It never reaches the network.
//
// It is not meant for other programs.
package agentsocket
