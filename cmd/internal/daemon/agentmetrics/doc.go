// Package agentmetrics has what an agent offers to monitoring: its metrics, its readiness, and the files from which dcgm-exporter learns
// the job of each GPU.
//
// Invariant: a collection takes no lock of the agent. Each [Node] is the agent's observer and keeps what it is told in atomic values.
package agentmetrics
