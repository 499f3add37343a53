// Package simulate replays a workload through the real planner, the leader's decisions (sched/control.Manual) and the real state machine in
// virtual time, and measures what users and the machine got.
//
// What is real: every command that a cluster would write for these jobs is applied, and refused where it would be; the planner sees the state
// through the same translation. What is a model: users, who submit when the trace says so; nodes, which prepare, run, clean up and die; tasks, which work, save
// and resume; providers of pools, which always have capacity and are called as ops/pool/lifecycle decides. The log has one member, and nothing is slow.
//
// Textbook is a reference apart: a machine that is a number of processors, and the EASY rule as papers describe it. The planner is held against it.
//
// Invariants: the same Config gives the same Result; nothing reads a clock or a file.
//
// Called by cmd/internal/tools/replay, which reads the files, and by tests.
//
// It is not meant for other programs.
package simulate
