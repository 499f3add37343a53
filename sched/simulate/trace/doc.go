// Package trace reads workloads: who submitted what and when, for how long it ran, and how long its user said it would.
//
// Two formats: SWF, the Standard Workload Format of the Parallel Workloads Archive, and tables in CSV for traces of GPU clusters. It
// never guesses a value that a trace lacks without counting it in Workload.Notes. Files of sbatch lines are read by the command, which
// knows sbatch's options; they become a Workload too.
//
// Called by cmd/muster and by tests; sched/simulate replays what it returns.
//
// It is not meant for other programs.
package trace
