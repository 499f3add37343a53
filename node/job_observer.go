package node

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/joblog"
	"github.com/muster-hpc/muster/node/internal/stacks"
	"github.com/muster-hpc/muster/node/progress"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// outputPatternsLevel is the feature level from which controllers accept what is read from a job's output.
const outputPatternsLevel = 10

// offsetsSuffix, after the name of an attempt's notice file, names the file that says where its output begins.
const offsetsSuffix = ".offsets"

// jobObserver looks into running attempts: at their output, and at their stacks when they hang. It is safe for concurrent use.
type jobObserver struct {
	// These do not change. usage and userOf are never called under Agent.mu.
	progress   *progress.Watch
	usage      func(job uint32, step *uint32) ([]*nodev1.TaskUsage, bool)
	userOf     func(*apiv1.JobOwner) (rights.User, error)
	report     func(context.Context, *logv1.TaskReport)
	spawn      func(func())
	noticeFile func(job, attempt uint32) string
	log        *slog.Logger

	mu       sync.Mutex
	attempts map[string]*observedAttempt
}

type observedAttempt struct {
	// hang is the number of the last hang that was inspected.
	hang uint32
	// output is nil if nothing is read. hasOutput is set once that is decided.
	output    *joblog.Follower
	hasOutput bool
	stop      context.CancelFunc
}

// find returns the attempt with a name. o.mu is held.
func (o *jobObserver) find(name string) *observedAttempt {
	if o.attempts[name] == nil {
		o.attempts[name] = &observedAttempt{}
	}
	return o.attempts[name]
}

// inspectHang reports the ranks' progress and stacks, if an order asks for that anew.
func (o *jobObserver) inspectHang(ctx context.Context, name string, order *nodev1.DesiredAttempt, program []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if order.GetInspectsHang() == 0 || order.InspectsHang == o.find(name).hang {
		return
	}
	o.find(name).hang = order.InspectsHang
	o.spawn(func() {
		job, part := order.GetJob(), o.progress.DescribeRanks(name)
		part.Number, part.NoStacksMessage = order.InspectsHang, "the job's user is unknown"
		tasks, _ := o.usage(job.GetId(), nil)
		isScript := func(t *nodev1.TaskUsage) bool { return t.StepId == environ.BatchStep }
		if others := slices.DeleteFunc(slices.Clone(tasks), isScript); len(others) > 0 {
			tasks = others
		}
		if user, err := o.userOf(job.GetOwner()); err == nil {
			part.Stacks, part.NoStacksMessage = stacks.Collect(ctx, stacks.Request{Tasks: tasks, User: user, Program: program})
		}
		o.report(ctx, &logv1.TaskReport{JobId: job.GetId(), Fence: order.GetFence(), Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	})
}

// followOutput has the files read that an attempt's steps write on this node, and the further one, which may be empty.
func (o *jobObserver) followOutput(ctx context.Context, at *attempt, order *nodev1.DesiredAttempt, further string) {
	follower := o.followerOf(ctx, order)
	if follower == nil {
		return
	}
	for _, want := range order.GetSteps() {
		if s := at.steps[want.GetStep().GetId()]; s != nil && !s.phase.over() {
			addFiles(follower, s.record)
		}
	}
	follower.Add(further)
}

// beforeStart notes where the files of a prepared step end, so that its first line is read.
func (o *jobObserver) beforeStart(ctx context.Context, step *nodev1.StepRecord) {
	if follower := o.followerOf(ctx, step.GetOrder()); follower != nil {
		addFiles(follower, step)
		follower.CatchUp(ctx)
	}
}

func addFiles(follower *joblog.Follower, step *nodev1.StepRecord) {
	for _, files := range step.GetFiles() {
		follower.Add(files.GetStdoutPath())
		follower.Add(files.GetStderrPath())
	}
}

func nameOf(order *nodev1.DesiredAttempt) string {
	return attemptFile(&nodev1.AttemptRecord{JobId: order.GetJob().GetId(), Fence: order.GetFence()})
}

// followerOf starts an attempt's follower if it has none yet. It returns nil if nothing is read on this node.
func (o *jobObserver) followerOf(ctx context.Context, order *nodev1.DesiredAttempt) *joblog.Follower {
	if order.GetNodeIndex() != 0 || order.GetJob().GetSpec().GetRecovery().GetHang() == nil || order.GetFeatureLevel() < outputPatternsLevel {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	observed := o.find(nameOf(order))
	if !observed.hasOutput {
		ctx, observed.stop = context.WithCancel(ctx)
		observed.hasOutput, observed.output = true, o.startFollower(ctx, nameOf(order), order)
	}
	return observed.output
}

func (o *jobObserver) startFollower(ctx context.Context, name string, order *nodev1.DesiredAttempt) *joblog.Follower {
	job := order.GetJob()
	follower, err := joblog.New(joblog.Config{
		Policy:     job.GetSpec().GetRecovery(),
		Memory:     o.noticeFile(job.GetId(), order.GetFence().GetAttempt()) + offsetsSuffix,
		User:       func() (rights.User, error) { return o.userOf(job.GetOwner()) },
		Progressed: func(step uint64, lossMicros *int64) { o.progress.HearOutput(name, step, lossMicros) },
		Trained: func(step uint64) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				o.progress.HearTraining(name, step)
			}
		},
		FiniteLoss: func(loss *apiv1.FiniteLoss) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				o.progress.HearFiniteLoss(name, loss)
			}
		},
		Failed: func(ctx context.Context, bad *apiv1.BadOutput) {
			o.report(ctx, &logv1.TaskReport{JobId: job.GetId(), Fence: order.GetFence(), Event: &logv1.TaskReport_BadOutput{BadOutput: bad}})
		},
	})
	if err != nil {
		o.log.Warn("a job's output is not read", "job", job.GetId(), "err", err)
	}
	if follower != nil {
		o.spawn(func() { follower.Run(ctx) })
	}
	return follower
}

// afterScript reports a failure in what an attempt has printed, also while no agent ran.
func (o *jobObserver) afterScript(ctx context.Context, order *nodev1.DesiredAttempt) {
	if follower := o.followerOf(ctx, order); follower != nil {
		follower.ReadToEnd(ctx)
	}
}

// finish forgets an ended attempt. It reads its output once more, because a program often crashes of what it has just printed.
func (o *jobObserver) finish(ctx context.Context, name string) {
	o.mu.Lock()
	var follower *joblog.Follower
	if observed := o.attempts[name]; observed != nil {
		follower = observed.output
	}
	o.mu.Unlock()
	if follower != nil {
		follower.ReadToEnd(ctx)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if stop := o.find(name).stop; stop != nil {
		stop()
	}
	delete(o.attempts, name)
}

func (a *Agent) watchHook() hook.Hook {
	return hook.Hook{
		Ordered: func(ctx context.Context, event hook.Attempt) {
			at, order := a.attempts[keyOf(event.Job, event.Fence)], event.Order
			a.observed.inspectHang(ctx, event.Name, order, event.Settings.GetStackProgram())
			hang := order.GetJob().GetSpec().GetRecovery().GetHang()
			if order.GetNodeIndex() != 0 || hang == nil || !event.IsStarted {
				return
			}
			a.progress.Tend(a.heartbeats(at, order))
			progressFile := hang.GetFile()
			if progressFile != "" {
				progressFile = a.paths.jobPath(order, progressFile)
			}
			a.observed.followOutput(ctx, at, order, progressFile)
		},
		StepPrepared: a.observed.beforeStart,
		StepEnded: func(s hook.Step) {
			if !s.IsScript() {
				a.progress.StepOver(s.Attempt.Name)
			}
		},
		BeforeStepReport: func(ctx context.Context, s hook.Step) {
			if s.IsScript() && !s.HasFailed { // Its last line may show a failure.
				a.observed.afterScript(ctx, s.Attempt.Order)
			}
			if !s.IsJudged() {
				return
			}
			if follower := a.observed.followerOf(ctx, s.Attempt.Order); follower != nil {
				follower.CatchUp(ctx)
			}
			a.progress.Flush(ctx, s.Attempt.Name)
		},
		Ending:        func(at hook.Attempt) { a.progress.Forget(at.Name) },
		BeforeCleanup: func(ctx context.Context, at hook.Attempt) { a.observed.finish(ctx, at.Name) },
	}
}
