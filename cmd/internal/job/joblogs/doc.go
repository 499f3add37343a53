// Package joblogs prints the output of a step's tasks by asking a controller, so it needs no access to the nodes.
//
// Invariants: a file that several tasks or both streams share is printed once. A file that a later attempt appends to is not repeated.
//
// It is called by muster logs. It never calls an agent.
package joblogs
