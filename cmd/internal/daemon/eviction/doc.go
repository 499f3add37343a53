// Package eviction gives the jobs of a node time to save before its container is stopped or its machine shuts down.
//
// It drains the node with a deadline in the agent's name, and waits until the jobs have left. It kills nothing itself, and never
// waits beyond the grace period.
package eviction
