package node

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/firsterror"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/filepattern"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file tells package firsterror where the tasks of a step write.

// firstErrorsLevel is the feature level from which controllers take a step's first error.
const firstErrorsLevel = 11

// findFirstError is for a step that is over. One that has succeeded is read only under a policy, where a pipe must
// not hide a crash.
func (a *Agent) findFirstError(ctx context.Context, s *step) firsterror.Result {
	a.mu.Lock()
	order, files, final, dir, settings := s.record.GetOrder(), s.record.GetFiles(), s.final, s.dir, a.control.settings
	a.mu.Unlock()
	spec := order.GetJob().GetSpec()
	ended := firsterror.Step{
		Settings: settings, Recovery: spec.GetRecovery(), HasSucceeded: !slices.ContainsFunc(final.GetTasks(), hasBadExit),
	}
	isWanted := !ended.HasSucceeded || policy.Applies(spec)
	if !isWanted || dir == "" || order.GetFeatureLevel() < firstErrorsLevel {
		return firsterror.Result{}
	}
	owner, err := a.userOf(order.GetJob().GetOwner())
	if err != nil {
		a.log.Debug("cannot look for the first error of a step", "step", label(s.key, s.id), "err", err)
		return firsterror.Result{}
	}
	ended.Files = outputFilesOf(order, files, final, dir, owner)
	first, _ := firstFailed(final)
	for _, found := range a.watcher.FoundLogs(hook.Name(s.key.job, order.GetFence()), s.id) {
		ended.Files = append(ended.Files, firsterror.File{
			Path: found.Path, Reader: owner, From: found.Offset,
			IsLocal:   s.id != environ.BatchStep || isOnlyWriter(order, ""),
			HasFailed: first != nil, FailedFirst: first != nil && len(files) == 1,
		})
	}
	return a.firstErrors.Find(ctx, ended)
}

func hasBadExit(t *supervisorv1.TaskState) bool {
	return t.GetExit().GetCode() != 0 || t.GetExit().GetSignal() != 0
}

// outputFilesOf returns the standard error and output of each task.
func outputFilesOf(
	order *nodev1.DesiredAttempt, paths []*nodev1.TaskFiles, final *supervisorv1.StepState, dir string, owner rights.User,
) (files []firsterror.File) {
	src := sourceOf(order, order.GetSteps()[0])
	first, _ := firstFailed(final)
	for _, task := range final.GetTasks() {
		i := slices.IndexFunc(paths, func(f *nodev1.TaskFiles) bool { return f.Rank == task.Rank })
		if i < 0 {
			continue
		}
		add := func(path, pattern, spool string, offset *uint64) {
			file := firsterror.File{
				HasFailed:   hasBadExit(task) && !task.Exit.EndedBySupervisor,
				FailedFirst: first != nil && first.Rank == task.Rank,
			}
			switch {
			case path == "":
				file.Path, file.IsLocal = filepath.Join(dir, spool), true
			case offset == nil: // An older supervisor does not say where an earlier attempt's lines end.
				return
			default:
				file.Path, file.Reader, file.From, file.IsLocal = path, owner, int64(*offset), isOnlyWriter(order, pattern)
			}
			files = append(files, file)
		}
		add(paths[i].StderrPath, cmp.Or(src.stderrPath, src.stdoutPath), run.ErrFile(task.Rank), task.StderrOffset)
		add(paths[i].StdoutPath, src.stdoutPath, run.OutFile(task.Rank), task.StdoutOffset)
	}
	return files
}

// isOnlyWriter reports whether a step's file with a pattern has no lines of other nodes. srun copies those into the
// files of the script.
func isOnlyWriter(order *nodev1.DesiredAttempt, pattern string) bool {
	if hasOneNode := !strings.ContainsAny(order.GetNodeList(), ",["); hasOneNode {
		return true
	}
	return order.GetSteps()[0].GetStep().GetId() != environ.BatchStep && filepattern.IsPerTask(pattern)
}

// listSpools returns the spool files of the steps whose ends are not reported yet.
func (a *Agent) listSpools() (paths []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts {
		for _, s := range at.steps {
			if s.reported || s.dir == "" {
				continue
			}
			for _, f := range s.record.GetFiles() {
				paths = append(paths, filepath.Join(s.dir, run.ErrFile(f.Rank)), filepath.Join(s.dir, run.OutFile(f.Rank)))
			}
		}
	}
	return paths
}
