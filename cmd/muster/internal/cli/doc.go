// Package cli is what all commands of muster share: the standard streams, the global flags, the connection to the cluster, tables,
// checks of arguments, and the mapping of errors to exit codes.
//
// Invariants:
//   - Tables and fields escape control characters: a terminal never obeys text that a user named.
//   - A command returns its error; only Execute chooses the exit code.
//
// It is called by cmd/muster and by the packages beside it. It knows no command, and makes no call to the cluster.
package cli
