// Package disaster has the checks and reports of `muster backup restore` and `muster cluster recover`.
//
// Both commands replace every controller of a cluster with one new member, which would split a cluster that still works. The
// package asks the old controllers and some nodes first, and says what the replacement loses. Package replica writes the state;
// package hostsetup installs certificates and runs the daemons.
//
// RaiseAll, for `muster start`, replaces the controllers of an older release. It has all their directories, so it loses nothing.
package disaster
