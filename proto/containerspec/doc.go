// Package containerspec reads, checks and combines the Container of a job or a step.
//
// It is pure: the state machine, the commands and the agent share it. Package imageref has the syntax of image references.
//
// It is not meant for other programs.
package containerspec
