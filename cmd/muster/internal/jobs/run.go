package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// cancelTimeout bounds the request that ends a job after its command was interrupted.
const cancelTimeout = 10 * time.Second

// RunCommand is `muster run`.
func RunCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "run [flags] COMMAND [ARGUMENT…]",
		Short: "Run a command on every node of a new job, attached to this terminal",
		Long: `Run a command as the tasks of a new job, without a script. Output and stdin are attached to this terminal, and the exit code is
the highest of the tasks' (128 plus the number for a signal). An interrupt cancels the job.
The job restarts after a failure only with --auto-resume, --recover or --on-failure.
The output then continues with the next attempt.`,
		Example: `  muster run -N4 --gpus-per-node 8 nvidia-smi -L
  muster run -n16 --label hostname
  muster run --pty --gpus-per-node 1 bash
  muster run -n4 --multi-prog ranks.conf`,
	}
	c.Flags().SetInterspersed(false)
	r := newRequest(submit.MusterRun, c.Flags())
	r.acceptSiteOptions(a, c)
	c.Args = func(c *cobra.Command, args []string) error {
		if r.Has("multi-prog") && len(args) == 0 {
			return nil
		}
		return cli.AtLeastOne("a command")(c, args)
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if a.UsesToken() && !r.Has("detach") {
			return client.RefuseWithoutAgent("muster run", "add --detach")
		}
		spec, err := runSpec(a, r, args)
		if err != nil {
			return err
		}
		a.Patient = true
		o := launch.Options{
			Program: "muster run", Label: r.Has("label"), Stdin: a.In, Stdout: a.Out, Stderr: a.ErrOut, StdinRank: -1, Launcher: true,
		}
		switch stdin := r.Text("stdin"); stdin {
		case "", "all":
			spec.TaskOptions.StdinAll = true
		case "none":
			o.Stdin = strings.NewReader("")
		case "first":
			o.StdinRank = 0
		default:
			return cli.Usagef("--stdin is %q; it must be all, first or none", stdin)
		}
		if r.Has("pty") {
			defer attachTerminal(a, spec, &o)()
		}
		return runJob(c.Context(), a, r, spec, o)
	}
	return c
}

// runSpec returns the specification of the job that runs args, or the programs of --multi-prog.
func runSpec(a *cli.App, r *request, args []string) (*apiv1.JobSpec, error) {
	multiProg := r.Text("multi-prog")
	switch {
	case multiProg != "" && len(args) > 0:
		return nil, cli.Usagef("--multi-prog gives each rank's command; leave out %s", args[0])
	case multiProg != "":
		args = []string{multiProg}
	case r.Has("pty") && r.Has("detach"):
		return nil, cli.Usagef("--pty needs this terminal, and --detach leaves it: give one of them")
	}
	spec, err := r.spec(a.ErrOut)
	if err != nil {
		return nil, err
	}
	if err := submit.CheckProgram(args[0]); err != nil {
		return nil, cli.Usagef("%v", err)
	}
	spec.Kind = apiv1.JobKind_JOB_KIND_RUN
	spec.Args = args
	spec.Name = cmp.Or(spec.Name, filepath.Base(args[0]))
	if !r.Has("kill-on-bad-exit") {
		killByDefault(spec)
	}
	if multiProg != "" {
		return spec, programs(spec, multiProg)
	}
	return spec, nil
}

// runJob submits the job, follows its attempts, and returns the command's exit code as an error if it is not 0.
func runJob(ctx context.Context, a *cli.App, r *request, spec *apiv1.JobSpec, o launch.Options) error {
	waitSeconds, err := r.number("wait", 0)
	if err != nil {
		return err
	}
	job, err := r.submission(spec, nil)
	if err != nil {
		return err
	}
	wait := time.Duration(waitSeconds) * time.Second
	return a.WithClient(ctx, func(api *client.Client) error { return submitAndFollow(ctx, a, api, r, job, o, wait) })
}

func submitAndFollow(ctx context.Context, a *cli.App, c *client.Client, r *request, job *apiv1.JobSubmission, o launch.Options, wait time.Duration) error {
	if !r.Has("kill-on-bad-exit") {
		if err := killAsTheSiteSays(ctx, c, job.Spec); err != nil {
			return err
		}
	}
	answer, err := submitJobs(ctx, c, job, 1)
	if err != nil {
		return err
	}
	if len(answer.Results) != 1 {
		return fmt.Errorf("the cluster answered one submission with %d results", len(answer.Results))
	}
	if err := reportResults(a, answer.Results); err != nil {
		return err
	}
	o.Job = answer.Results[0].JobId
	if r.Has("detach") {
		return a.Report(answer, "Submitted job %d\n", o.Job)
	}
	defer endAfterFirstTask(ctx, a, c, &o, wait)()
	var replay *launch.Replay
	if job.Spec.Requeue {
		replay = launch.NewReplay(o.Stdin)
	}
	return followAttempts(ctx, a, c, o, replay)
}

// followAttempts attaches to each attempt of a job until it has ended for good. replay is nil if the job cannot restart.
func followAttempts(ctx context.Context, a *cli.App, c *client.Client, o launch.Options, replay *launch.Replay) error {
	said := ""
	for o.Attempt = 1; ; o.Attempt++ {
		job, err := awaitAttempt(ctx, c, o.Job, o.Attempt, func(j *apiv1.Job) {
			if sentence := describe.JobReason(j); sentence != "" && sentence != said {
				fmt.Fprintf(a.ErrOut, "muster run: job %d waits: %s\n", o.Job, sentence)
				said = sentence
			}
		})
		if err != nil {
			return cancelIfInterrupted(ctx, a, c, o.Job, err)
		}
		if job.Status.Attempt < o.Attempt || job.Status.StartTime == nil {
			return exitWithJob(job)
		}
		if replay != nil {
			if o.Stdin, err = replay.NextAttempt(); err != nil {
				return cancelIfInterrupted(ctx, a, c, o.Job, err)
			}
		}
		outcome, err := launch.Attach(ctx, c, o)
		if err != nil {
			return cancelIfInterrupted(ctx, a, c, o.Job, err)
		}
		job, err = awaitDecision(ctx, c, o.Job, o.Attempt)
		switch {
		case err != nil && outcome.ExitCode == 0:
			return cancelIfInterrupted(ctx, a, c, o.Job, err)
		case err == nil && (!describe.HasEnded(job) || job.Status.Attempt > o.Attempt):
			fmt.Fprintln(a.ErrOut, "muster run:", recovery.Again(o.Job, describe.JobReason(job)))
			continue
		case outcome.ExitCode != 0:
			return &cli.ExitError{Code: outcome.ExitCode}
		}
		return exitWithJob(job)
	}
}

// exitWithJob turns the end of a job into an exit code.
func exitWithJob(job *apiv1.Job) error {
	if job.Status.State == apiv1.JobState_JOB_STATE_COMPLETED {
		return nil
	}
	code := int(job.Status.ExitCode)
	if job.Status.ExitSignal != 0 {
		code = 128 + int(job.Status.ExitSignal)
	}
	return &cli.ExitError{Code: cmp.Or(code, cli.ExitFailed), Err: fmt.Errorf("job %d ended as %s: %s", job.Id, describe.JobState(job), describe.JobReason(job))}
}

// cancelIfInterrupted ends the job if the user interrupted the command; a job is never left behind by accident.
func cancelIfInterrupted(ctx context.Context, a *cli.App, c *client.Client, job uint32, cause error) error {
	hasLostStream := errors.Is(cause, launch.ErrOutput) || errors.Is(cause, launch.ErrInput) || errors.Is(cause, launch.ErrInputNotKept)
	if ctx.Err() == nil && !hasLostStream {
		return cause
	}
	if hasLostStream {
		fmt.Fprintln(a.ErrOut, "muster run:", cause)
	}
	cancelContext, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	_, err := c.Jobs().CancelJobs(cancelContext, &apiv1.CancelJobsRequest{
		RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{job}},
	})
	if err != nil {
		return fmt.Errorf("interrupted, and job %d could not be cancelled (end it with `muster cancel %d`): %w", job, job, err)
	}
	fmt.Fprintf(a.ErrOut, "muster run: job %d was cancelled\n", job)
	return &cli.ExitError{Code: 130}
}

// awaitAttempt waits until the attempt runs or the job has ended for good; wait is called with each state on the way.
func awaitAttempt(ctx context.Context, c *client.Client, id, attempt uint32, waits func(*apiv1.Job)) (*apiv1.Job, error) {
	return awaitJob(ctx, c, id, func(j *apiv1.Job) bool {
		if describe.HasEnded(j) || j.Status.Attempt > attempt {
			return true
		}
		if j.Status.Attempt == attempt && j.Status.State == apiv1.JobState_JOB_STATE_RUNNING {
			return true
		}
		if j.Status.State == apiv1.JobState_JOB_STATE_PENDING {
			waits(j)
		}
		return false
	})
}

// awaitDecision waits until it is known what follows an attempt: the job's end, or another attempt.
func awaitDecision(ctx context.Context, c *client.Client, id, attempt uint32) (*apiv1.Job, error) {
	return awaitJob(ctx, c, id, func(j *apiv1.Job) bool { return isDecided(j, attempt) })
}

// watchPause is the pause before a broken watch is opened again. It is shorter than an election.
const watchPause = 200 * time.Millisecond

// awaitJob watches one job until done says so. A watch that breaks is begun again: controllers come and go.
func awaitJob(ctx context.Context, c *client.Client, id uint32, done func(*apiv1.Job) bool) (*apiv1.Job, error) {
	for {
		answer, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return nil, err
		}
		if done(answer.Job) {
			return answer.Job, nil
		}
		job, err := watchJob(ctx, c, answer.Job, answer.Info.GetRevision(), done)
		if job != nil || err != nil {
			return job, err
		}
		if !wake.Sleep(ctx, watchPause) {
			return nil, ctx.Err()
		}
	}
}

// watchJob watches a job from a revision; nil without an error means that the watch broke.
func watchJob(ctx context.Context, c *client.Client, job *apiv1.Job, after *apiv1.Revision, done func(*apiv1.Job) bool) (*apiv1.Job, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{Filter: &apiv1.JobFilter{JobIds: []uint32{job.Id}}, After: after})
	if err != nil {
		return nil, ctx.Err()
	}
	defer stream.Close()
	for {
		change, err := stream.Receive()
		if err != nil || change.Relist {
			return nil, ctx.Err()
		}
		for _, j := range change.Jobs {
			if j.Id == job.Id && done(j) {
				return j, nil
			}
		}
	}
}
