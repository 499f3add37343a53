// Package exits learns how processes end that are not the caller's children.
//
// The kernel offers two ways. From Linux 6.15 on, a pidfd keeps the exit status, for any user and in any namespace
// (pidfd.go). Older kernels send it through the netlink process connector, but only in the host's namespaces, and before
// Linux 6.6 only to a process with CAP_NET_ADMIN (connector.go). Without either, a process's end is seen but not its status.
//
// It never waits for a process in its parent's place, and sends no signal.
package exits
