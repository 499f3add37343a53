package node

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch/firsterror"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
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
		LeavesSharedFiles: !hasFirstRank(order),
	}
	scopes := a.watcher.TakeErrorScopes(hook.Name(s.key.job, order.GetFence()), s.id)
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
	ended.Files = append(ended.Files, a.listFoundFiles(s, order, final, owner)...)
	for i, file := range ended.Files {
		scope := scopes[file.Path]
		ended.Files[i].From, ended.Files[i].IsShared = max(file.From, scope.From), scope.IsShared
	}
	found := a.firstErrors.Find(ctx, ended)
	if found.Error != nil && order.GetFeatureLevel() < finishedRunsLevel {
		found.Error.EndsOutput = false
	}
	return found
}

// watchRedirections notes where a step's processes send their errors, until stop is called.
func (a *Agent) watchRedirections(ctx context.Context, s *step) (stop func()) {
	a.mu.Lock()
	order, files, dir := s.record.GetOrder(), s.record.GetFiles(), s.dir
	a.mu.Unlock()
	var named []string
	for _, f := range files {
		named = append(named, cmp.Or(f.StderrPath, filepath.Join(dir, run.ErrFile(f.Rank))))
		named = append(named, cmp.Or(f.StdoutPath, filepath.Join(dir, run.OutFile(f.Rank))))
	}
	owner := func() (rights.User, error) { return a.userOf(order.GetJob().GetOwner()) }
	processes := func() map[uint32][]int { return usage.ListProcesses(a.runningSteps(s.key.job, &s.id)) }
	ctx, stop = context.WithCancel(ctx)
	a.wg.Go(func() { s.redirections.Watch(ctx, named, owner, processes) })
	return stop
}

// listFoundFiles returns the logs that a step's processes have opened themselves. Other nodes may write them too.
func (a *Agent) listFoundFiles(
	s *step, order *nodev1.DesiredAttempt, final *supervisorv1.StepState, owner rights.User,
) (files []firsterror.File) {
	first, _ := firstFailed(final)
	add := func(log joblog.Log, isOwn bool) {
		files = append(files, firsterror.File{
			Path: log.Path, Reader: owner, From: log.Offset, IsPresumed: !hasOneNode(order),
			IsLocal:   hasOneNode(order) || isOwn && s.id != environ.BatchStep,
			HasFailed: first != nil, FailedFirst: isOwn && first != nil && len(final.GetTasks()) == 1,
		})
	}
	followed := a.watcher.FoundLogs(hook.Name(s.key.job, order.GetFence()), s.id)
	for _, r := range s.redirections.List() {
		i := slices.IndexFunc(followed, func(log joblog.Log) bool { return log.Path == r.Path })
		// While the job trains, only rank 0 may write. Its node then sees no other writer in a file that all share.
		seemsOwn := i >= 0 && !(r.IsAppended && hasFirstRank(order))
		if i >= 0 {
			r.Offset = min(r.Offset, followed[i].Offset)
		}
		add(r.Log, hasOneNode(order) || seemsOwn || hasWord(r.Path, a.cfg.Spec.GetName()))
	}
	for _, log := range followed {
		if !slices.ContainsFunc(files, func(f firsterror.File) bool { return f.Path == log.Path }) {
			add(log, true)
		}
	}
	return files
}

func hasFirstRank(order *nodev1.DesiredAttempt) bool {
	return slices.Contains(order.GetSteps()[0].GetRanks(), 0)
}

func hasOneNode(order *nodev1.DesiredAttempt) bool {
	return !strings.ContainsAny(order.GetNodeList(), ",[")
}

// hasWord reports whether a path has a word between other characters than letters and digits.
func hasWord(path, word string) bool {
	return regexp.MustCompile(`(?:^|[\W_])` + regexp.QuoteMeta(word) + `(?:[\W_]|$)`).MatchString(path)
}

// warnOfUnknownCause tells a job's owner why no first error is known.
func (a *Agent) warnOfUnknownCause(ctx context.Context, s *step, why error) {
	a.mu.Lock()
	fence := s.record.GetOrder().GetFence()
	a.mu.Unlock()
	message := "the first error may be unknown, because a log was not searched: " + why.Error()
	a.append(ctx, &logv1.TaskReport{JobId: s.key.job, Fence: fence, Event: &logv1.TaskReport_Warning{
		Warning: &apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_UNREAD_OUTPUT, Message: message},
	}})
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
	if hasOneNode(order) {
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
