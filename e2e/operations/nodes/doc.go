// Package nodes tests the care of nodes on a running cluster: reboots, lost hardware, new addresses, removal and the login check.
// It follows the commands of docs/operator/nodes.md, and has no code outside its tests.
//
// No test reboots a machine. The reboot program only records its call; the test then restarts the agent with a new boot id.
package nodes
