// Package links watches a node's InfiniBand and RoCE ports in sysfs, and reports their faults as node conditions.
//
// Invariants:
//   - A port that was never active raises nothing, so ports that are unused by design need no configuration.
//   - A port that was active is remembered across reboots, until an operator accepts its loss. Otherwise a reboot would cure a dead link.
//   - A counter that cannot be read is not read again: some drivers log every such read.
//
// It only reads sysfs. Package node runs it, and asks it for a reading after a failure.
package links
