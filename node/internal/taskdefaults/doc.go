// Package taskdefaults adds a node's own variables, such as those of a pod's image, to the environment of a submission.
//
// Invariant: it removes and reorders nothing that the submission has.
//
// It is called by package node before the job's and the task's variables are set, so those override it. It does not choose the variables.
package taskdefaults
