// Package binding decides what each task of a step runs on this node, and which of the step's CPUs and GPUs it gets.
//
// It reads the CPU topology and changes nothing: the supervisor applies the masks. Every error of LayOut is one in
// the user's request. The agent calls it while it prepares a step.
package binding
