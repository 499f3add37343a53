package simulate

import "time"

// Costs are what starting, failing and saving take besides the work itself.
type Costs struct {
	// Launch is the time from a placement to the start of the tasks.
	Launch time.Duration
	// Detect is the time from a node's failure to the end of the attempt.
	Detect time.Duration
	// InPlace is the time from that end to the start of the next attempt, for a job that keeps its nodes, and Requeue that for one that gave them back and
	// finds others free. Most of both is waiting until the tasks on the silent node have certainly ended.
	InPlace, Requeue time.Duration
	// Load is the time from the start of the tasks to the first step, of a job that resumes from a checkpoint, and Save what saving one takes.
	Load, Save time.Duration
}

// Measured are the costs of this build, under the bounds that a cluster has if nobody sets any: what
//
//	MUSTER_CAMPAIGN=1 go test -v -run WhatAFailureCosts ./e2e/training/recovery
//
// prints, where two trainings over three nodes each lose one. Load and Save are those of examples/train; a large model has its own. docs/benchmarks.md has
// the runs.
var Measured = Costs{
	Launch: 135 * time.Millisecond, Detect: 9600 * time.Millisecond, InPlace: 6500 * time.Millisecond, Requeue: 6600 * time.Millisecond,
	Load: 115 * time.Millisecond, Save: 6 * time.Millisecond,
}

// SaveEvery is the shortest time between checkpoints of a simulated job, however little a save costs: jobs share their storage with others.
const SaveEvery = 10 * time.Minute
