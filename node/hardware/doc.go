// Package hardware finds out what a machine offers to jobs: CPUs, memory, temporary disk space and the NVLink fabric.
//
// cmd/muster-agent builds the node's specification with it, and the agent samples the load. It keeps nothing in memory.
package hardware
