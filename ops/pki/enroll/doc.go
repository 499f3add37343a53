// Package enroll is a host's side of joining a cluster: join tokens, and the exchange that turns one into certificates.
//
// Invariants:
//   - A token's secret is sent only to a server with a controller's certificate from the CA that the token pins.
//   - Private keys are made on the host and never sent. They are on disk before the cluster hears of them, so an interrupted
//     join can be repeated.
//   - A join that the cluster refuses leaves the host's files as they were.
//   - The role and the expiry in a token's text only inform people; the cluster decides by what it stored.
//
// It is called by the commands that create, join and restore a cluster. It starts no daemon and writes no configuration.
//
// It is not meant for other programs.
package enroll
