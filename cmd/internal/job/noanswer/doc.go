// Package noanswer lets a command inside a job tell the node's agent that no controller has answered it. The job's script will
// probably fail next, and that failure is not the job's own.
//
// Commands call it only when they give up. It prints nothing, and never changes a command's outcome.
package noanswer
