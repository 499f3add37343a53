package confine

import (
	"context"
	"log/slog"
	"slices"

	"github.com/muster-hpc/muster/node/run/cgroup"
)

// Attempt names the cgroup and the private directories that all placements of an attempt share.
type Attempt struct{ Job, Number uint32 }

// Destroy kills an attempt's processes and removes its cgroups and private directories. With an error it returns the processes
// that survived.
func (n Node) Destroy(ctx context.Context, attempt Attempt) ([]cgroup.Process, error) {
	if n.Cgroups != nil {
		group := n.Cgroups.Find(cgroup.Name{Job: attempt.Job, Attempt: attempt.Number})
		if survivors, err := group.Destroy(ctx); err != nil {
			return survivors, err
		}
	}
	if n.Private != nil {
		return nil, n.Private.Remove(attempt.Job, attempt.Number)
	}
	return nil, nil
}

// RemoveStale removes the cgroups and private directories of attempts that are not live and have no processes. Failures are logged.
func (n Node) RemoveStale(ctx context.Context, live []Attempt, log *slog.Logger) {
	keep := live
	if n.Cgroups != nil {
		keep = n.removeStaleCgroups(ctx, live, log)
	}
	if n.Private == nil {
		return
	}
	isKept := func(job, number uint32) bool { return slices.Contains(keep, Attempt{job, number}) }
	if _, err := n.Private.Clean(isKept); err != nil {
		log.Error("cannot remove the private directories of finished attempts", "err", err)
	}
}

// removeStaleCgroups returns the live attempts and those that may still have processes.
func (n Node) removeStaleCgroups(ctx context.Context, live []Attempt, log *slog.Logger) []Attempt {
	keep := slices.Clone(live)
	names, err := n.Cgroups.Names()
	if err != nil {
		log.Error("cannot list the node's cgroups", "err", err)
	}
	for _, name := range names {
		attempt := Attempt{name.Job, name.Attempt}
		if slices.Contains(keep, attempt) {
			continue
		}
		group := n.Cgroups.Find(name)
		if pids, err := group.Procs(); err != nil || len(pids) > 0 {
			keep = append(keep, attempt)
			log.Warn("processes of an unknown attempt keep running until the controllers order its end",
				"job", name.Job, "attempt", name.Attempt, "processes", len(pids), "err", err)
			continue
		}
		if _, err := group.Remove(ctx); err != nil {
			log.Error("cannot remove an unused cgroup", "job", name.Job, "attempt", name.Attempt, "err", err)
		}
	}
	return keep
}
