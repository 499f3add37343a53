// Package simulated is a node agent without a machine, for benchmarks that run thousands of agents against real controllers.
//
// It joins, chooses controllers, retries and keeps its lease with the real agent's own packages (contact, membership and lease).
// It reports each attempt as prepared or running as soon as that is ordered. It starts no process, writes no file and serves no
// port, so it neither relays Syncs nor asks peers about their leases.
package simulated
