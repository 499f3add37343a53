// Package imagespec defines what the agent and muster-container exchange about container images.
//
// The agent runs "muster-container resolve" or "muster-container fetch" as the job's user. Both sides write one JSON document a line:
// the agent a Request and then a Grant for each Event that asks for space; muster-container any number of Events, of which the last has
// a result or a Failure. muster-container stops when its standard input closes.
//
// Invariants: no Event carries a credential. Fields are only added, because an agent outlives an upgrade of the program.
//
// It is not meant for other programs.
package imagespec
