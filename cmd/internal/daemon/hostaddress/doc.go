// Package hostaddress finds the address at which other hosts reach this one, for a daemon that listens on all
// interfaces. It asks the kernel's routing table and sends no packet, apart from name lookups.
package hostaddress
