// Package testbed is the cluster of a chaos run, with the means to break it.
//
// Three controllers, three nodes and a login host are set up with `muster init` and `muster join`, with the default timing.
// (A cluster that is to be upgraded is founded by the previous release instead, and by hand. A Site asks for more hosts.)
// Each is a host of package hosts in a cgroup of its own. Controllers and nodes keep /var/lib/muster on a loop device that only
// they mount. As systemd and a BMC would, the testbed restarts daemons that exit and boots hosts that are off, unless a fault holds
// them down.
//
// It works only inside a sandbox. It never decides which fault happens when.
//
// It is not meant for other programs.
package testbed
