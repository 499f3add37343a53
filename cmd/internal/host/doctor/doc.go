// Package doctor examines a host or a cluster, and names a remedy for everything that it finds wrong.
//
// Invariants:
//   - It changes nothing, and connects only to addresses that the host's configuration or the cluster names.
//   - Every check reports, so a check that could not run is never mistaken for one that passed.
//   - Every wait is bounded: the command is run when things hang.
//
// `muster doctor` calls it.
package doctor
