// Package hosts gives tests machines on which Muster is installed, and tests installing it.
//
// A Site is a set of hosts, each with its files under a MUSTER_ROOT of its own. A test sets them up as an operator does, with
// `muster init` and `muster join`, or lets RunPage follow a page of the operator's guide.
//
//   - OnLoopback needs no privileges. Each host has a loopback address of its own with the default ports. Its `muster` is a
//     script that adds --name and --address to the commands that set a host up.
//   - InNamespaces needs root. Each host has its own network, host name and process tree, and runs the plain commands. It also
//     has an ordinary user, alice.
//
// No host uses systemd or cgroups. When the test ends, every process of the site is killed; a failed test keeps the files.
//
// It is not meant for other programs.
package hosts
