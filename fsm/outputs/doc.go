// Package outputs merges what a job publishes, and gives it as inputs to the jobs that depend on it.
//
// Invariants: only jobs of the same user get inputs; each output and input holds one reference to its blob.
//
// fsm calls it with the next status of a job, and stores that status itself. The package never stores a job or an attempt.
package outputs
