// Package guests tests Muster's debs on hosts with kernels of their own. It has no code but its tests, which `make test-hosts` runs.
//
// The hosts are Debian guests under QEMU, on a bridge in a network namespace of the test. The guest "head" is the controller, the NFS and
// LDAP server, and a node; "n1" and "n2" are nodes. Further controllers run outside the guests. Emulation is slow, and most stages have
// the default lease, so the test needs two free cores.
//
// It is not meant for other programs.
package guests
