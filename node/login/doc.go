// Package login is the agent of a login host. It registers no node and runs no jobs; it keeps track of the controllers, whose
// addresses commands get together with their tokens. cmd/muster-agent runs it.
package login
