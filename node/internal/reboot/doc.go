// Package reboot runs the site's reboot program when the controllers order a reboot.
//
// Invariant: the program runs at most once for one order, also across restarts of the agent. The order is recorded on disk before the
// program starts. If the agent dies in between, the controllers' timeout reports the node.
//
// The package never chooses a program, and never ends one: the program may stop the agent, and must outlive it.
package reboot
