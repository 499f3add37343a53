// Package pairtest does a node's part when the nodes of a hung job are tested in pairs: it runs the check for each
// round in which the controllers name the node, and answers.
//
// It keeps nothing on disk. An agent that has restarted answers "unknown" to the round that it finds, because its
// partner may have failed of the restart. Only the agent calls it, before it confirms an attempt's cleanup.
package pairtest
