// Package hook defines the events in the life of an attempt on a node, through which a feature joins the agent.
//
// The agent has one ordered list of hooks, in node/hooks.go. For each event it calls them one after the other.
// A hook gets values and callbacks, never the agent. It does not change the messages that it is given.
package hook
