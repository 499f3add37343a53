// Package links watches a node's InfiniBand, RoCE and EFA ports in sysfs, and reports their faults as node conditions.
//
// Invariants:
//   - A port that was never active is no fault unless the operator expects it, so unused ports need no configuration.
//   - Only the ports of the jobs' fabric raise conditions. Ports are told apart by PCI address, because names change.
//   - A port that was active is remembered across reboots, until an operator accepts its loss. Otherwise a reboot would cure a dead link.
//   - A counter that cannot be read is not read again: some drivers log every such read.
//
// It only reads sysfs. Package node runs it, and asks it for a reading after a failure.
package links
