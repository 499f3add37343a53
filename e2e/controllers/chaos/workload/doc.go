// Package workload keeps a cluster lightly busy during a chaos run, and records what happens for package check.
//
// It runs training jobs with checkpoints, rollbacks and retention, pipelines, urgent jobs that preempt, jobs in reservations, and three
// clients that change and read the same pending jobs. The jobs belong to root and an ordinary user. Every rank writes a log of its
// own (rank.sh). The seed fixes each actor's choices, but not how the actors interleave.
//
// The workload injects no faults, judges nothing, and reaches the cluster only through Config.Socket and Config.Dial.
//
// It is not meant for other programs.
package workload
