// Package freeport sets a TCP port aside for the rendezvous of a step's ranks, or for a replica's server.
//
// A port is bound, but nothing listens on it. Ranks on other nodes may start before rank 0. They try again when their
// connection is refused, but many fail when it is accepted and then reset.
package freeport
