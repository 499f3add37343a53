// Package clusterconfig checks a configuration, changes accounts, users and QOS, and owns the history of those changes.
//
// Invariant: CheckConfiguration needs no state, so a command can check a file before it sends it.
//
// fsm calls it for Bootstrap, Configure and ChangeAccounts, and stores the configuration itself, because that changes the pools' nodes.
// The package never changes a job or node.
package clusterconfig
