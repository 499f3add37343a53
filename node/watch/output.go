package watch

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/node/watch/trainers"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// outputEverywhereLevel is the feature level from which a step's spool files and further logs are read. A step that was prepared before
// can outlast several upgrades.
const outputEverywhereLevel = 11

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
	isNew := order.GetFeatureLevel() >= outputEverywhereLevel
	locate := func(rank uint32, path, pattern, spool string) joblog.Source {
		isOneForAll := pattern != "" && !filepattern.IsPerTask(pattern)
		switch {
		case path == "" && isNew:
			return joblog.Source{Path: filepath.Join(w.cfg.StepDir(order), spool), IsSpool: true}
		case isOneForAll && rank != 0: // One node is enough to read it.
			return joblog.Source{}
		}
		return joblog.Source{Path: path, MayBeShared: isNew && mayNameSharedFile(pattern, order, step)}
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
	if order.GetJob().GetSpec().GetRecovery().GetHang() == nil {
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
		ctx, out.stop = context.WithCancel(ctx)
		out.follower = w.startFollower(ctx, name, order)
		w.outputs.attempts[name] = out
	}
	return out.follower
}

// startFollower fixes what is read by the present order.
func (w *Watcher) startFollower(ctx context.Context, name string, order *nodev1.DesiredAttempt) *joblog.Follower {
	job := order.GetJob()
	hang := job.GetSpec().GetRecovery().GetHang()
	cfg := joblog.Config{
		Spec:       job.GetSpec(),
		Memory:     w.cfg.NoticeFile(job.GetId(), order.GetFence().GetAttempt()) + OffsetsSuffix,
		User:       func() (rights.User, error) { return w.cfg.UserOf(job.GetOwner()) },
		Progressed: func(step uint64, loss *float64) { w.progress.HearOutput(name, step, loss) },
		Losses:     func(losses *apiv1.LossRange) { w.progress.HearLosses(name, losses) },
		Worked:     func() { w.gauges.noteBar(name) },
		Trained:    func(step uint64) { w.progress.HearTraining(name, step) },
		FiniteLoss: func(loss *apiv1.FiniteLoss) { w.progress.HearFiniteLoss(name, loss) },
		Failed: func(ctx context.Context, bad *apiv1.BadOutput) {
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_BadOutput{BadOutput: bad}})
		},
		Ended: func(ctx context.Context, end *apiv1.TrainingEnd) {
			if policy.Applies(job.GetSpec()) {
				w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_TrainingEnd{TrainingEnd: end}})
			}
		},
		TellsEveryEnd: policy.Applies(job.GetSpec()),
		Warn: func(ctx context.Context, warning *apiv1.AttemptWarning) {
			w.progress.Flush(ctx, name)
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_Warning{Warning: warning}})
		},
		IsSilenceFatal: hang.GetTimeoutS() == 0 && !hang.GetNeedsTwoSignals(),
		IsFirstNode:    order.GetNodeIndex() == 0,
		IsRestart:      order.GetFence().GetAttempt() > 1 || job.GetSpec().GetCheckpoint().GetFromJobId() != 0 || order.GetResume() != nil,
		ResumeStep:     order.GetResume().GetStep(),
		HadProgress:    order.GetProgress().GetStep() > 0,
		Processes:      func() map[uint32][]int { return w.listLogWriters(job.GetId()) },
	}
	if policy.IsJudged(job.GetSpec()) {
		cfg.Stepped = func(steps []trainers.Steps) {
			if watch := w.trainers.find(name); watch != nil {
				watch.NoteSteps(steps)
				watch.Report(ctx)
			}
		}
		cfg.Raised = func(since time.Time) {
			if watch := w.trainers.find(name); watch != nil {
				watch.NoteError(since)
			}
		}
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
