// Package sockets lists the TCP sockets of the agent's network namespace, as ss does, and those that a process holds.
//
// It needs no root, has no state, and connects to nothing. Packages worksigns and nccl call it.
package sockets
