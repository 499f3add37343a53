// Package qualify tests nodes with real jobs, for `muster doctor --deep`.
//
// Each idle node gets one batch job that only sleeps. A check is a step of that job: a shell script whose output is read from the
// agent's spool and judged here. So a verdict needs no shared storage, and a node may have another architecture or version.
// A pair check (pairs.go) is such a job on two nodes, whose step is a site's program.
//
// Invariants:
//   - Every node has a finding for every check, unless its job did not launch. A check passes only on evidence from a task.
//   - Only jobs with the run's random name are signalled or cancelled, and only the run's own directory is removed.
//   - Jobs have a time limit and a deadline, so they end even if this process is killed.
//
// It uses only the public API, with the caller's rights.
package qualify
