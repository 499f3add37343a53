// Package hostsetup founds a cluster on a bare host (Init) and adds a host to one (Join).
//
// Invariants:
//   - Everything that can be refused is checked before a file is written.
//   - Each step can be repeated, so a run that was killed is finished by running it again.
//   - A configuration file with which its daemon can start is never rewritten.
//   - No configuration file has `bootstrap`: only Init founds a cluster, and only on a host with no sign of another one.
package hostsetup
