// Package access has the commands for use from outside the cluster: token, login, logout, whoami, console and rest.
//
// The secrets of tokens and console links are made here, and the cluster stores only their hashes.
//
// It is called by cmd/muster. It never sends a token to a controller whose CA is not verified.
package access
