// Package containerspec reads, checks and combines the Container of a job or a step.
//
// It is pure: the state machine, the commands and the agent share it. Package imageref has the syntax of image references.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package containerspec
