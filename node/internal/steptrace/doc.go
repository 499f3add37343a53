// Package steptrace records how long the launch of a step takes: its Stages for the log, and spans for the job's trace. Index gives
// the agent's log lines their trace ids.
package steptrace
