// Package chaos runs a workload on an installed cluster while faults overlap at random, and then checks the guarantees.
//
//	make chaos SEED=1 DURATION=15m
//
// The test needs root, and skips unless CHAOS_DURATION is set. The seed fixes the schedule of faults, but not the timing of the
// processes, so a failure may take several runs to repeat.
//
//   - sandbox confines the run to namespaces and cgroups of its own, and cleans up after it.
//   - testbed is the cluster: hosts, disks, a service manager and a power fence.
//   - faults has the faults and their schedule.
//   - workload submits jobs and records a history, which check judges.
package chaos
