package jobwatch

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// outputPatternsLevel is the feature level from which controllers accept what is read from a job's output.
const outputPatternsLevel = 10

// outputEverywhereLevel is the one from which every node reads the output of its own tasks and processes.
const outputEverywhereLevel = 11

// policiesLevel is the one from which controllers accept the kind of a failure, a training's end, and excuses.
const policiesLevel = 12

// finishedRunsLevel is the one from which controllers accept the end of a training that has stated no total.
const finishedRunsLevel = 13

// OffsetsSuffix, after the name of an attempt's notice file, names the file that says where its output begins.
const OffsetsSuffix = ".offsets"

// outputs has the follower of each attempt. The zero value is ready for use.
type outputs struct {
	mu       sync.Mutex
	attempts map[string]*output
}

type output struct {
	// follower is nil if nothing is read.
	follower *joblog.Follower
	stop     context.CancelFunc
	// order is the first one with the highest feature level so far. An attempt can outlast an upgrade by weeks.
	order atomic.Pointer[nodev1.DesiredAttempt]
}

// followOutput has the files read that an attempt's steps write on this node, and its progress file.
func (w *Watcher) followOutput(ctx context.Context, at hook.Attempt) {
	if !at.IsStarted {
		return
	}
	follower := w.followerOf(ctx, at.Order)
	if follower == nil {
		return
	}
	follower.SetLimits(at.Order.GetJob().GetSpec().GetRecovery().GetPolicy().GetLimits())
	for _, step := range at.Steps {
		follower.AddStep(w.listFiles(step))
	}
}

// markOutputStart notes where the files of a prepared step end, so that its first line is read.
func (w *Watcher) markOutputStart(ctx context.Context, step *nodev1.StepRecord) {
	if follower := w.followerOf(ctx, step.GetOrder()); follower != nil {
		id, tasks := w.listFiles(step)
		follower.AddStep(id, tasks)
		follower.BeginStep(ctx, id)
	}
}

// listFiles returns a step's id, and those of its files that this node reads.
func (w *Watcher) listFiles(record *nodev1.StepRecord) (id uint32, tasks []joblog.Task) {
	order := record.GetOrder()
	step := order.GetSteps()[0].GetStep()
	locate := func(rank uint32, path, pattern, spool string) joblog.Source {
		isOneForAll := pattern != "" && !filepattern.IsPerTask(pattern)
		switch {
		case path == "" && readsEverywhere(order):
			return joblog.Source{Path: filepath.Join(w.cfg.StepDir(order), spool), IsSpool: true}
		case isOneForAll && rank != 0: // One node is enough to read it.
			return joblog.Source{}
		}
		return joblog.Source{Path: path, MayBeShared: readsEverywhere(order) && mayNameSharedFile(pattern, order, step)}
	}
	stdout := step.GetSpec().GetStdoutPath()
	stderr := cmp.Or(step.GetSpec().GetStderrPath(), stdout)
	for _, files := range record.GetFiles() {
		tasks = append(tasks, joblog.Task{
			Stdout: locate(files.Rank, files.StdoutPath, stdout, run.OutFile(files.Rank)),
			Stderr: locate(files.Rank, files.StderrPath, stderr, run.ErrFile(files.Rank)),
		})
	}
	return step.GetId(), tasks
}

// ownFileLetters matches the letters of a filename pattern that stand for one job.
var ownFileLetters = regexp.MustCompile(`%\d*[jJ]|%\d*A.*%\d*a`)

// mayNameSharedFile reports whether the pattern of a step's output may give another job the same file. Without a pattern,
// the step has the job's files, whose default names have its id.
func mayNameSharedFile(pattern string, order *nodev1.DesiredAttempt, step *apiv1.Step) bool {
	patterns := []string{pattern}
	if spec := order.GetJob().GetSpec(); pattern == "" || step.GetId() == environ.BatchStep {
		patterns = []string{spec.GetStdoutPath(), spec.GetStderrPath()}
	}
	return slices.ContainsFunc(patterns, func(p string) bool { return p != "" && !ownFileLetters.MatchString(p) })
}

func readsEverywhere(order *nodev1.DesiredAttempt) bool {
	return order.GetFeatureLevel() >= outputEverywhereLevel
}

// listLogWriters returns the processes whose open files are searched for logs, by step. It leaves out the steps from
// before an upgrade: a found log is read from its start, so a NaN of weeks ago would fail the job and discredit every
// checkpoint since. Every running step has an entry.
func (w *Watcher) listLogWriters(job uint32) map[uint32][]int {
	predatesSearch := func(s usage.Step) bool { return s.FeatureLevel < outputEverywhereLevel }
	running := w.cfg.Steps(job, nil)
	processes := usage.ListProcesses(slices.DeleteFunc(slices.Clone(running), predatesSearch))
	for _, step := range running {
		if processes[step.ID] == nil {
			processes[step.ID] = []int{}
		}
	}
	return processes
}

// FoundLogs returns the further logs that a step's processes have written on this node, if the job's output is read.
func (w *Watcher) FoundLogs(attempt string, step uint32) []joblog.Log {
	if follower := w.findFollower(attempt); follower != nil {
		return follower.FoundLogs(step)
	}
	return nil
}

// TakeErrorScopes says, by path, which errors in an ended step's files can be its last. It answers once for each step.
func (w *Watcher) TakeErrorScopes(attempt string, step uint32) map[string]joblog.Scope {
	if follower := w.findFollower(attempt); follower != nil {
		return follower.TakeScopes(step)
	}
	return nil
}

// findFollower returns nil if an attempt has no follower.
func (w *Watcher) findFollower(attempt string) *joblog.Follower {
	w.outputs.mu.Lock()
	defer w.outputs.mu.Unlock()
	if out := w.outputs.attempts[attempt]; out != nil {
		return out.follower
	}
	return nil
}

// followerOf starts an attempt's follower if it has none yet. It returns nil if nothing is read on this node.
func (w *Watcher) followerOf(ctx context.Context, order *nodev1.DesiredAttempt) *joblog.Follower {
	isReader := readsEverywhere(order) || order.GetNodeIndex() == 0 && order.GetFeatureLevel() >= outputPatternsLevel
	if !isReader || order.GetJob().GetSpec().GetRecovery().GetHang() == nil {
		return nil
	}
	w.outputs.mu.Lock()
	defer w.outputs.mu.Unlock()
	if w.outputs.attempts == nil {
		w.outputs.attempts = map[string]*output{}
	}
	name := nameOf(order)
	out := w.outputs.attempts[name]
	if out == nil {
		out = &output{}
		out.order.Store(order)
		ctx, out.stop = context.WithCancel(ctx)
		out.follower = w.startFollower(ctx, name, out.order.Load)
		w.outputs.attempts[name] = out
	}
	if order.GetFeatureLevel() > out.order.Load().GetFeatureLevel() {
		out.order.Store(order)
	}
	return out.follower
}

// startFollower fixes what is read by the present order. What is reported of it follows the latest one.
func (w *Watcher) startFollower(ctx context.Context, name string, latest func() *nodev1.DesiredAttempt) *joblog.Follower {
	order := latest()
	job := order.GetJob()
	hang := job.GetSpec().GetRecovery().GetHang()
	cfg := joblog.Config{
		Spec:       job.GetSpec(),
		Memory:     w.cfg.NoticeFile(job.GetId(), order.GetFence().GetAttempt()) + OffsetsSuffix,
		User:       func() (rights.User, error) { return w.cfg.UserOf(job.GetOwner()) },
		Progressed: func(step uint64, loss *float64) { w.progress.HearOutput(name, step, loss) },
		Losses:     func(losses *apiv1.LossRange) { w.hearLosses(latest(), losses) },
		Worked:     func() { w.gauges.noteBar(name) },
		Trained: func(step uint64) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				w.progress.HearTraining(name, step)
			}
		},
		FiniteLoss: func(loss *apiv1.FiniteLoss) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				w.progress.HearFiniteLoss(name, loss)
			}
		},
		Failed: func(ctx context.Context, bad *apiv1.BadOutput) {
			bad.IsFailureLine = bad.IsFailureLine && latest().GetFeatureLevel() >= policiesLevel
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_BadOutput{BadOutput: bad}})
		},
		Ended: func(ctx context.Context, end *apiv1.TrainingEnd) {
			if latest().GetFeatureLevel() >= policiesLevel && policy.Applies(job.GetSpec()) {
				w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_TrainingEnd{TrainingEnd: end}})
			}
		},
		TellsEveryEnd: func() bool { return latest().GetFeatureLevel() >= finishedRunsLevel && policy.Applies(job.GetSpec()) },
		Warn: func(ctx context.Context, warning *apiv1.AttemptWarning) {
			if readsEverywhere(order) {
				w.progress.Flush(ctx, name)
				w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_Warning{Warning: warning}})
			}
		},
		IsSilenceFatal: !readsEverywhere(order) || hang.GetTimeoutS() == 0 && !hang.GetNeedsTwoSignals(),
		IsFirstNode:    order.GetNodeIndex() == 0,
		IsRestart:      order.GetFence().GetAttempt() > 1 || job.GetSpec().GetCheckpoint().GetFromJobId() != 0 || order.GetResume() != nil,
		ResumeStep:     order.GetResume().GetStep(),
		HadProgress:    order.GetProgress().GetStep() > 0,
	}
	if readsEverywhere(order) {
		cfg.Processes = func() map[uint32][]int { return w.listLogWriters(job.GetId()) }
	}
	if cfg.IsFirstNode {
		cfg.ProgressFile = w.progressFile(order)
	}
	follower, err := joblog.New(cfg)
	if err != nil {
		w.cfg.Log.Warn("a job's output is not read", "job", job.GetId(), "err", err)
	}
	if follower != nil {
		w.cfg.Spawn(func() { follower.Run(ctx) })
	}
	return follower
}

// readStepOutput reads what a step that has ended has printed, also while no agent ran.
func (w *Watcher) readStepOutput(ctx context.Context, step hook.Step) {
	follower := w.findFollower(step.Attempt.Name)
	if decidesOutcome := step.IsScript() && !step.HasFailed || step.IsJudged(); decidesOutcome {
		follower = w.followerOf(ctx, step.Attempt.Order)
	}
	if follower == nil {
		return
	}
	follower.AddStep(w.listFiles(step.Record))
	if step.IsScript() {
		follower.EndScript(ctx, step.HasFailed)
	} else {
		follower.EndStep(ctx, step.ID)
	}
}

// finishOutput reads an ended attempt's output once more, because a program often crashes of what it has just printed.
func (w *Watcher) finishOutput(ctx context.Context, at hook.Attempt) {
	w.outputs.mu.Lock()
	out := w.outputs.attempts[at.Name]
	w.outputs.mu.Unlock()
	if out == nil {
		return
	}
	if out.follower != nil {
		out.follower.ReadToEnd(ctx)
	}
	out.stop()
	w.outputs.mu.Lock()
	defer w.outputs.mu.Unlock()
	delete(w.outputs.attempts, at.Name)
}
