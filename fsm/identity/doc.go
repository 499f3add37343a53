// Package identity owns the catalogue entries of credentials: service tokens, console logins, hosts, join tokens, certificate reports and
// the rotation of the CA.
//
// Invariants: only the hash of a secret is stored; a removed host's keys stay refused; a cluster that requires trust has a trusted host.
//
// fsm calls it for the commands that change these entries, and when a node is removed, requested or released. It never changes a node,
// and never parses a certificate.
package identity
