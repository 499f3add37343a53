// Package demo shows, and checks, that a training job outlives its controllers and resumes after the loss of a node.
//
// It makes a local cluster, submits a training with sbatch, kills the leader twice, an agent and a whole node while it trains,
// and measures the effects. Nothing in it is staged: the numbers printed are those of this run, and a claim that does not hold makes
// it fail. It is called by `muster dev demo`.
package demo
