package jobs

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/joblogs"
	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// logRequest is what to read.
type logRequest struct {
	word                string // the job or step as the user named it
	job, step, attempt  uint32
	stepGiven           bool
	role                string
	rank, replica, tail int64 // -1: all
	label, follow       bool
}

// LogsCommand is `muster logs`.
func LogsCommand(a *cli.App) *cobra.Command {
	r := logRequest{}
	c := &cobra.Command{
		Use: "logs [flags] JOB[.STEP]", Short: "Print the output of a job's tasks",
		Long: `Print the output of a step's tasks, from the spool or the --output files. The tasks' stdout goes to stdout and their
stderr to stderr. Without STEP, print the batch script's output, or the command's for other jobs. The output comes through a controller.
If a task's node is gone, another node reads its output file.

--follow streams output until the job ends, across restarts. The output is printed as it is, also with --json.

--role prints the output of a role instead. If the role can have several replicas, each line begins with ROLE.REPLICA.`,
		Example: "  muster logs --follow 17\n  muster logs --rank 3 17.0\n  muster logs --role rollout --replica 2 --tail 20 --follow 17",
		Args:    cli.ExactlyOne("a job"),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case r.rank < -1 || r.rank >= notation.MaxIndexes:
				return cli.Usagef("--rank %d: use a rank from 0 to %d", r.rank, notation.MaxIndexes-1)
			case r.tail < -1 || r.replica < -1:
				return cli.Usagef("--tail and --replica take a number from 0")
			case r.replica >= 0 && r.role == "":
				return cli.Usagef("--replica needs --role")
			case r.role != "" && strings.Contains(args[0], "."):
				return cli.Usagef("--role chooses the steps: name the job without .STEP")
			}
			var err error
			if strings.Contains(args[0], ".") {
				r.job, r.step, err = jobselect.FindStep(c.Context(), a, args[0])
				r.stepGiven = true
			} else {
				r.job, err = jobselect.FindJob(c.Context(), a, args[0])
			}
			if err != nil {
				return err
			}
			r.word = args[0]
			a.Patient = r.follow
			return a.WithClient(c.Context(), func(api *client.Client) error { return printLogs(c.Context(), a, api, r) })
		},
	}
	c.Flags().BoolVarP(&r.follow, "follow", "f", false, "stream new output until the job ends")
	c.Flags().BoolVarP(&r.label, "label", "l", false, "prefix each line with the task's rank (with --follow)")
	c.Flags().Int64Var(&r.rank, "rank", -1, "only this `rank`")
	c.Flags().StringVar(&r.role, "role", "", "print the output of the role with this `name`")
	c.Flags().Int64Var(&r.replica, "replica", -1, "only the replica of the role with this `id`")
	c.Flags().Int64Var(&r.tail, "tail", -1, "begin with the last `N` lines of each task's output, of at most 1 MiB")
	c.Flags().Uint32Var(&r.attempt, "attempt", 0, "only this `attempt` (default: the latest); with --follow, also all later attempts. An output file that attempts share is printed whole")
	return c
}

func printLogs(ctx context.Context, a *cli.App, c *client.Client, r logRequest) error {
	answer, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
	if err != nil {
		return err
	}
	job := answer.Job
	namesElement := strings.Contains(r.word, "_")
	if set, err := indexes.Read(job.Status.ArrayIndexes); namesElement && err == nil && set.Count() > 1 {
		return fmt.Errorf("the array element has not started: it is pending as part of %s; try again once it runs", jobreport.Name(job))
	}
	jobselect.WarnOfArray(a, r.word, job)
	if !r.stepGiven && job.Spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		if r.step = record.BatchStep; r.rank > 0 && r.role == "" {
			return refuseRankOfScript(r, answer)
		}
	}
	printer := &joblogs.Printer{
		Logs: c.Logs(), Job: r.job, Step: r.step, Label: r.label && r.follow, Truncates: job.Spec.OpenTruncate, Stdout: a.Out, Stderr: a.ErrOut,
	}
	if r.rank >= 0 {
		printer.Rank = new(uint32(r.rank))
	}
	if isAllNew := r.follow && job.Status.State == apiv1.JobState_JOB_STATE_PENDING && job.Status.Attempt == 0; r.tail >= 0 && !isAllNew {
		printer.Tail = new(uint32(min(r.tail, math.MaxUint32)))
	}
	if r.role != "" {
		return (&roleLogs{logRequest: r, jobs: c.Jobs(), template: *printer}).print(ctx, answer)
	}
	if !r.follow {
		return printOnce(ctx, c, r, printer)
	}
	only := r.attempt != 0
	if r.attempt == 0 {
		r.attempt = max(job.Status.Attempt, 1)
	}
	hasFoundStep := !r.stepGiven
	for ; ; r.attempt++ {
		job, err := awaitAttempt(ctx, c, r.job, r.attempt, func(j *apiv1.Job) {
			fmt.Fprintf(a.ErrOut, "muster: job %d is pending: %s\n", j.Id, describe.JobReason(j))
		})
		if err != nil {
			return err
		}
		hasStep, err := awaitStep(ctx, c, r)
		if hasStep {
			hasFoundStep = true
			err = followAttempt(ctx, a, c, r, job, printer)
		}
		isCut := errors.Is(err, errOutputCut) // Another attempt may follow.
		if err != nil && !isCut {
			return err
		}
		if job, err = awaitDecision(ctx, c, r.job, r.attempt); err != nil {
			return err
		}
		switch isLast := only || describe.HasEnded(job) && job.Status.Attempt <= r.attempt; {
		case !isLast:
			fmt.Fprintln(a.ErrOut, "muster:", recovery.Again(r.job, describe.JobReason(job)))
		case isCut:
			return &cli.ExitError{Code: cli.ExitFailed}
		case !hasFoundStep:
			return fmt.Errorf("there is no step %s; `sacct -j %d` lists the job's steps", r.word, r.job)
		default:
			return nil
		}
	}
}

// errOutputCut says that output of an attempt is out of reach, which the user has been told.
var errOutputCut = errors.New("output is missing")

// stepWaitMs is how late the end of an attempt is noticed that has not made the step.
const stepWaitMs = 1000

// awaitStep waits until an attempt has made the step, or has ended without it. A script makes its steps when it gets to them.
func awaitStep(ctx context.Context, c *client.Client, r logRequest) (exists bool, _ error) {
	for {
		answer, err := c.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: r.job})
		if err != nil {
			return false, err
		}
		request := &apiv1.GetStepRequest{JobId: r.job, StepId: r.step, Attempt: r.attempt}
		isOver := isDecided(answer.Job, r.attempt)
		if !isOver {
			request.WaitBeginMs = stepWaitMs
		}
		_, err = c.Jobs().GetStep(ctx, request)
		if errdetail.Reason(err) != "STEP_UNKNOWN" {
			return err == nil, err
		}
		if isOver {
			return false, nil
		}
	}
}

// isDecided reports whether it is known what follows an attempt: the job's end, or another attempt.
func isDecided(job *apiv1.Job, attempt uint32) bool {
	return describe.HasEnded(job) || job.Status.Attempt > attempt || job.Status.State == apiv1.JobState_JOB_STATE_PENDING
}

// followAttempt prints the output of one attempt until its step has ended.
func followAttempt(ctx context.Context, a *cli.App, c *client.Client, r logRequest, job *apiv1.Job, printer *joblogs.Printer) error {
	// Within the cluster, the tasks of a running step stream from their nodes: that does not load the controllers. A node's stream has no tail.
	if !c.IsRemote() && r.tail < 0 && r.step != record.BatchStep && !describe.HasEnded(job) {
		return followOnNodes(ctx, a, c, r)
	}
	err := printer.Follow(ctx, r.attempt)
	switch {
	case errors.Is(err, joblogs.ErrNotStarted):
		return nil
	case errdetail.Reason(err) == rpc.ReasonLogUnavailable:
		fmt.Fprintln(a.ErrOut, "muster:", errdetail.Sentence(err))
		return errOutputCut
	}
	return err
}

func followOnNodes(ctx context.Context, a *cli.App, c *client.Client, r logRequest) error {
	o := launch.Options{
		Program: "muster", Job: r.job, Attempt: r.attempt, Step: r.step, Label: r.label, Stdout: a.Out, Stderr: a.ErrOut, StdinRank: -1, Quiet: true,
	}
	if r.rank >= 0 {
		rank := uint32(r.rank)
		o.OnlyStdout, o.OnlyStderr = &rank, &rank
	}
	outcome, err := launch.Attach(ctx, c, o)
	if err == nil && outcome.Cut {
		return errOutputCut
	}
	return err
}

// printOnce prints what is there now.
func printOnce(ctx context.Context, c *client.Client, r logRequest, printer *joblogs.Printer) error {
	err := printer.Print(ctx, r.attempt)
	switch {
	case errors.Is(err, joblogs.ErrNotStarted):
		_, err = c.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: r.job, StepId: r.step, Attempt: r.attempt})
	case errdetail.Of(err).GetSubject() == "rank":
		return cli.Usagef("%s", errdetail.Sentence(err))
	}
	return err
}
