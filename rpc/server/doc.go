// Package server answers the calls of a controller: the services of users (jobs, cluster), of agents, and of the other
// controllers, all on one port.
//
// server.go assembles the parts under internal/, and says which part serves which service. This package itself has the
// interceptors, the membership of controllers, and the handlers that keep little or no state. Imports point one way:
//
//	server → jobchange → jobquery → jobarchive, restoregate, jobview, hub → core
//	server → agents → desired, hub → core
//	server → identity → core
//
// Handlers are thin: find out who asks (package rpc), validate and stamp (intake), propose or read (core), encode. Decisions
// belong to the state machine and to the scheduler.
//
// Invariants, beside those of the parts:
//   - A submission on a call stream passes the same interceptors as an ordinary one.
//   - A controller in quarantine answers nobody but its peers' questions about itself.
//
// It is used by cmd/muster-controller and by tests. It never imports the scheduler or the agent, keeps no state that
// matters across a restart, and never decides where work runs.
//
// It is not meant for other programs.
package server
