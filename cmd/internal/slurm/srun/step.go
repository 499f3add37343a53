package srun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/job/noanswer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// step runs within the enclosing job. whole tells that this is srun's own.
func (r *run) step(ctx context.Context, cluster session.Cluster, whole bool) int {
	if err := r.fillFromJob(ctx, cluster); err != nil {
		noanswer.Report(ctx, r.s.Get, err)
		if !r.explainMissingJob(err) {
			submit.Explain(r.s, fmt.Sprintf("Unable to confirm allocation for job %d", r.job), err)
		}
		return request.ErrorCode(r.s)
	}
	if r.expectsAutoResume {
		r.warnWithoutAutoResume(ctx, cluster)
	}
	if r.options.Has("bcast") {
		if code := r.broadcast(ctx); code != 0 {
			return code
		}
	}
	spec, err := r.stepSpec()
	if err != nil {
		return request.Allocation.Say(r.s, err)
	}
	r.runProgram(ctx, "prolog", r.prolog, nil)
	if code, hasReplicas := r.runRole(ctx, cluster, spec); hasReplicas {
		return code
	}
	if r.spansGroups(spec) {
		return r.runGroups(ctx, cluster, spec)
	}
	answer, code := r.create(ctx, cluster, spec)
	if answer == nil {
		return code
	}
	r.trace.Mark("step created")
	step := answer.GetStep()
	outcome, err := r.follow(ctx, cluster, answer, whole)
	r.runProgram(ctx, "epilog", r.epilog, step)
	if err != nil {
		return r.lost(err)
	}
	return outcome.ExitCode
}

// stepSpec is what the step is, once its shape is known.
func (r *run) stepSpec() (*apiv1.StepSpec, error) {
	spec := r.spec
	r.killByDefault(r.options, spec.GetTaskOptions(), spec.GetResources())
	if r.multiProg != "" {
		programs, err := submit.Programs(r.multiProg, spec.GetResources().GetNtasks(), r.spec.GetArgs()[1:]...)
		if err != nil {
			return nil, err
		}
		spec.TaskOptions.Programs = programs
	}
	nodesWriteFiles := spec.GetStdoutPath() != "" || spec.GetStderrPath() != ""
	return &apiv1.StepSpec{
		Name: spec.GetName(), Args: spec.GetArgs(), WorkDir: spec.GetWorkDir(), StdinPath: spec.GetStdinPath(),
		StdoutPath: spec.GetStdoutPath(), StderrPath: spec.GetStderrPath(), OpenAppend: spec.GetOpenAppend(),
		Umask: spec.GetUmask(), Resources: withoutPreference(spec.GetResources()), TaskOptions: spec.GetTaskOptions(),
		TimeLimitS: spec.GetTimeLimitS(), SubmitHost: spec.GetSubmitHost(), Parts: r.parts,
		WarnSignal: spec.GetWarnSignal(), NoKill: spec.GetNoKill(), Role: r.role,
		OpenTruncate: spec.GetOpenTruncate() && nodesWriteFiles && r.attempt != 1, // A first attempt truncates anyway.
	}, nil
}

// busy is the reason code of a step that other steps of its job leave no room for.
const busy = "STEP_BUSY"

// create makes the step. While other steps have what it asks for it waits: it asks again whenever something of the job has changed. The
// answer is nil if there is no step, and code is then srun's exit code.
func (r *run) create(ctx context.Context, cluster session.Cluster, spec *apiv1.StepSpec) (answer *apiv1.CreateStepResponse, code int) {
	ask := func() (*apiv1.CreateStepResponse, error) {
		// A refusal is remembered like any other answer: each try is a request of its own.
		step := &apiv1.CreateStepRequest{
			RequestId: r.s.RequestID(), JobId: r.job, Attempt: r.attempt, Environment: r.env, Spec: spec, ZeroUmask: spec.GetUmask() == 0,
		}
		return r.requestStep(ctx, cluster, step)
	}
	answer, err := ask()
	if errdetail.Reason(err) == "STEP_IMPOSSIBLE" && r.fitToRemainingNodes(ctx, cluster, spec.GetResources()) {
		answer, err = ask()
	}
	if errdetail.Reason(err) == "STEP_IMPOSSIBLE" && r.followReplacements(ctx, cluster, spec.GetResources()) {
		answer, err = ask()
	}
	if err == nil {
		return answer, 0
	}
	if code, isUnwanted := judgeReplicaRefusal(spec, err); isUnwanted {
		return nil, code
	}
	if r.explainMissingJob(err) || r.explainExcess(ctx, cluster, spec.GetResources(), err) {
		return nil, request.ErrorCode(r.s)
	}
	if errdetail.Reason(err) != busy || r.immediate != nil && *r.immediate == 0 {
		return nil, r.noStep(err)
	}
	if spec.GetGroup().GetRestarts() > 0 {
		r.s.Line("%s", r.s.Sentence(err))
	} else if !r.options.Has("quiet") {
		r.s.Line("Job %d step creation temporarily disabled, retrying (Requested nodes are busy)", r.job)
	}
	if r.options.Has("verbose") {
		r.s.Line("%s", r.s.Sentence(err))
	}
	changes := r.changes(ctx, cluster)
	defer changes.stop()
	limit, stop := r.patience()
	defer stop()
	for {
		select {
		case <-changes.seen:
			if answer, err = ask(); err == nil {
				return r.afterWaiting(ctx, cluster, answer)
			}
			if code, isUnwanted := judgeReplicaRefusal(spec, err); isUnwanted {
				return nil, code
			}
			if errdetail.Reason(err) != busy {
				return nil, r.noStep(err)
			}
		case <-changes.over:
			noanswer.Report(ctx, r.s.Get, changes.err)
			return nil, r.noStep(changes.err)
		case <-r.group.stopSignal():
			return nil, request.ErrorCode(r.s)
		case <-limit:
			return nil, r.noStep(err)
		case heard := <-r.heard:
			if ends(heard) {
				return nil, r.givenUp(heard)
			}
		case <-ctx.Done():
			return nil, 128 + int(syscall.SIGINT)
		}
	}
}

// afterWaiting is the step, unless a signal came while it was being made: then it is ended, and nothing is left behind.
func (r *run) afterWaiting(ctx context.Context, cluster session.Cluster, answer *apiv1.CreateStepResponse) (*apiv1.CreateStepResponse, int) {
	select {
	case heard := <-r.heard:
		if ends(heard) {
			(&control{run: r, cluster: cluster, step: answer.GetStep()}).end(ctx)
			return nil, r.givenUp(heard)
		}
	default:
	}
	if !r.options.Has("quiet") {
		r.s.Line("Step created for StepId=%d.%d", r.job, answer.GetStep().GetId())
	}
	return answer, 0
}

func (r *run) noStep(err error) int {
	if interrupted, ok := errors.AsType[interruptedError](err); ok {
		return r.givenUp(interrupted.signal)
	}
	submit.Explain(r.s, fmt.Sprintf("Unable to create step for job %d", r.job), err)
	if errdetail.Reason(err) == busy {
		return request.BusyCode(r.s)
	}
	return request.ErrorCode(r.s)
}

// givenUp says that the user does not wait any longer for the step.
func (r *run) givenUp(heard os.Signal) int {
	number, _ := heard.(syscall.Signal)
	r.s.Line("Cancelled pending job step with signal %d", number)
	r.s.Errorf("Unable to create step for job %d: Job/step already completing or completed", r.job)
	return request.ErrorCode(r.s)
}

// ends tells whether a signal makes srun give up while it waits.
func ends(heard os.Signal) bool {
	switch heard {
	case syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT:
		return true
	}
	return false
}

// placedStep is the answer of CreateStep or GetStep.
type placedStep interface {
	GetStep() *apiv1.Step
	GetShares() []*apiv1.NodeShare
	GetTreeWidth() uint32
}

// follow attaches until the step's end, with signals handled. whole tells that the job is srun's own.
func (r *run) follow(ctx context.Context, cluster session.Cluster, placed placedStep, whole bool) (launch.Outcome, error) {
	step, shares := placed.GetStep(), placed.GetShares()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if r.options.Has("verbose") {
		r.describeStep(step, shares)
	}
	control := &control{run: r, cluster: cluster, step: step, whole: whole, giveUp: cancel}
	f, err := r.awaitFiles(step, shares, func(s syscall.Signal) { control.handle(ctx, s) })
	if err != nil {
		control.end(ctx)
		return launch.Outcome{}, err
	}
	abandoned := make(chan struct{})
	control.abandon = func() { close(abandoned) }
	leaving := make(chan struct{})
	control.leaving = sync.OnceFunc(func() { close(leaving) })
	stop := control.listen(ctx)
	defer stop()
	options := launch.Options{
		Program: r.s.Program, Job: step.GetJobId(), Attempt: step.GetAttempt(), Step: step.GetId(),
		Label: r.spec.GetTaskOptions().GetLabel(), Stdout: f.stdout, Stderr: f.stderr, Messages: r.s.Stderr, StdinRank: r.streams.stdinRank,
		NoStdout: r.streams.noStdout, NoStderr: r.streams.noStderr, OnlyStdout: r.streams.onlyStdout, OnlyStderr: r.streams.onlyStderr,
		TaskOutput: f.ofTask, Unbuffered: r.options.Has("unbuffered"), HideImageProgress: r.options.Has("quiet"),
		Launcher: true, Created: step, Shares: shares, Trace: r.trace, Progress: &r.progress, Abandon: abandoned, Leaving: leaving,
		IsEndedByCaller: control.isOwnDecision.Load, TreeWidth: placed.GetTreeWidth(),
	}
	if r.streams.stdin {
		options.Stdin = f.stdin
	}
	if r.group != nil {
		options.Group = &r.group.ranks
	}
	if r.wait > 0 {
		options.FirstEnd = func() { control.endAfter(ctx, r.wait) }
	}
	if r.terminal != nil {
		resized, silence := r.resized()
		defer silence()
		options.Terminal, options.Resized, options.Started = r.terminal, resized, r.startTerminal
	}
	outcome, err := launch.Attach(ctx, launch.WithNodes(cluster), options)
	r.terminal.Restore()
	if closed := f.close(); closed != nil && err == nil {
		err = fmt.Errorf("%w: %w", launch.ErrOutput, closed)
	}
	if errors.Is(err, launch.ErrOutput) || errors.Is(err, launch.ErrInput) {
		control.end(context.WithoutCancel(ctx))
	}
	if err == nil && !whole && !wake.IsClosed(leaving) {
		awaitRelease(ctx, cluster, outcome.Step)
	}
	return outcome, control.left(err)
}

// releasePatience bounds awaitRelease, so that a step can end during an outage of the controllers.
const releasePatience = 2 * time.Second

// awaitRelease waits until the controllers have recorded the end of a step whose tasks have exited. The agents tell srun first,
// so the script's next step could otherwise find the CPUs taken.
func awaitRelease(ctx context.Context, cluster session.Cluster, step *apiv1.Step) {
	if step.GetState() > apiv1.StepState_STEP_STATE_RUNNING {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releasePatience)
	defer cancel()
	_, _ = cluster.Jobs().GetStep(ctx, &apiv1.GetStepRequest{ // The exit code is known, and the next step waits if it must.
		JobId: step.GetJobId(), Attempt: step.GetAttempt(), StepId: step.GetId(), WaitEndMs: uint32(releasePatience.Milliseconds()),
		Read: &apiv1.ReadOptions{AtLeast: step.GetRevision()},
	})
}

// describeStep names the job, the step and their nodes in the form from which wrappers read them.
func (r *run) describeStep(step *apiv1.Step, shares []*apiv1.NodeShare) {
	var nodes []string
	for _, share := range shares {
		nodes = append(nodes, share.GetNode())
	}
	notation.Sort(nodes)
	nodes = slices.Compact(nodes) // the parts of a step may share a node
	r.s.Line("jobid %d: nodes(%d):`%s'", step.GetJobId(), len(nodes), notation.Fold(nodes))
	for _, share := range shares {
		r.s.Line("launching StepId=%d.%d on host %s, %d tasks", step.GetJobId(), step.GetId(), share.GetNode(), share.GetTasks())
	}
}

// leftError is that the end of a step was not waited for, which was said.
type leftError struct {
	code  int // srun's exit code
	cause error
}

// Error says why.
func (e *leftError) Error() string { return e.cause.Error() }

// Unwrap is why.
func (e *leftError) Unwrap() error { return e.cause }

// startTerminal gives the keys to the step, now that there is somebody who reads them. Until then Ctrl-C is heard by srun.
func (r *run) startTerminal() {
	if err := r.terminal.Raw(); err != nil {
		r.s.Errorf("%v", err)
	}
}

// resized tells when the size of the terminal changes.
func (r *run) resized() (<-chan os.Signal, func()) {
	if r.s.Signals == nil {
		return nil, func() {}
	}
	return r.s.Signals(syscall.SIGWINCH)
}
