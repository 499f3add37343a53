package gpuwatch

import (
	"context"
	"errors"
	"slices"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

// JobPIDs returns the value of Config.JobPIDs for a node's cgroups, which may be nil.
func JobPIDs(groups *cgroup.Hierarchy, attempts func() []confine.Attempt) func() ([]int, error) {
	if groups == nil {
		return nil
	}
	return func() ([]int, error) {
		var all []int
		for _, attempt := range attempts() {
			pids, err := groups.Find(cgroup.Name{Job: attempt.Job, Attempt: attempt.Number}).Procs()
			if err != nil {
				return nil, err
			}
			all = append(all, pids...)
		}
		return all, nil
	}
}

// listProcesses returns the processes on the GPUs, and a test for those of jobs. Cookies are only the fallback: a login session
// has none, and a task that sets its title erases its own.
func (w *Watcher) listProcesses(ctx context.Context) (_ []*nodev1.GpuProcess, isInJob func(pid int) bool, _ error) {
	if w.cfg.JobPIDs == nil {
		processes, err := w.cfg.Monitor.Processes(ctx)
		cookies := w.cfg.LiveCookies()
		return processes, func(pid int) bool { return usage.BelongsToStep(pid, cookies) }, err
	}
	// The listing takes seconds, in which tasks start and exit.
	before, errBefore := w.cfg.JobPIDs()
	processes, err := w.cfg.Monitor.Processes(ctx)
	after, errAfter := w.cfg.JobPIDs()
	pids := slices.Concat(before, after)
	return processes, func(pid int) bool { return slices.Contains(pids, pid) }, errors.Join(errBefore, err, errAfter)
}
