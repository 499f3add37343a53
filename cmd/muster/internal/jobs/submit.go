package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/submission"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/follow"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// SubmitCommand is `muster submit`.
func SubmitCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "submit [flags] SCRIPT [ARGUMENT…] | submit [flags] --wrap COMMAND",
		Short: "Submit a batch script",
		Long: `Submit a batch script. It runs once, on the first node of the allocation, and starts tasks on all nodes with srun.
SCRIPT "-" is read from stdin. #SBATCH directives and SBATCH_* variables are read only by sbatch.
Prints the job ID once the job is stored durably. sbatch's names for the flags (--job-name, --ntasks, --mem) work too.`,
		Example: `  muster submit -N4 --gpus-per-node 8 --time 2-0 --recover train.sh
  muster submit --array 0-15%4 --dependency afterok:17 --wrap 'srun ./evaluate'
  muster submit --idempotency-key run-7/train --wait train.sh`,
	}
	c.Flags().SetInterspersed(false)
	r := newRequest(submit.MusterSubmit, c.Flags())
	r.acceptSiteOptions(a, c)
	c.RunE = func(c *cobra.Command, args []string) error {
		wrap := r.Text("wrap")
		script, name, err := readScript(a, wrap, args)
		if err != nil {
			return err
		}
		if directive.Present(script) {
			fmt.Fprintln(a.ErrOut, "muster: note: the script's #SBATCH lines are ignored; submit it with sbatch to apply them")
		}
		spec, err := r.spec(a.ErrOut)
		if err != nil {
			return err
		}
		spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
		spec.Name = cmp.Or(spec.Name, name)
		if wrap == "" {
			spec.Args = args[1:]
			spec.CommandLine = strings.Join(args, " ")
		}
		return submitScript(c.Context(), a, r, spec, script)
	}
	return c
}

// readScript returns the batch script and the job's name.
func readScript(a *cli.App, wrap string, args []string) (script []byte, name string, err error) {
	switch {
	case wrap != "" && len(args) > 0:
		return nil, "", cli.Usagef("--wrap and a script (%s) exclude each other", args[0])
	case wrap != "":
		return []byte("#!/bin/sh\n" + wrap + "\n"), "wrap", nil
	case len(args) == 0:
		return nil, "", cli.Usagef("submit needs a script, or a command with --wrap")
	}
	name = filepath.Base(args[0])
	if args[0] == "-" {
		name = "stdin"
	}
	script, err = smallfile.ReadArgument(args[0], a.In, rpc.MaxScriptBytes)
	switch {
	case errors.Is(err, smallfile.ErrTooLarge):
		return nil, "", fmt.Errorf("%s has more than %d bytes: submit a small script that starts the large one", args[0], rpc.MaxScriptBytes)
	case err != nil:
		return nil, "", fmt.Errorf("read the script: %w", err)
	case !strings.HasPrefix(string(script), "#!"):
		return nil, "", fmt.Errorf("%s does not begin with #! and a shell: write, for example, #!/bin/bash as its first line", args[0])
	}
	first, _, _ := strings.Cut(string(script), "\n")
	if strings.HasSuffix(first, "\r") {
		return nil, "", fmt.Errorf("%s has DOS line ends, which no shell understands: convert it with dos2unix", args[0])
	}
	return script, name, nil
}

// submitScript stores --count jobs and prints their IDs.
func submitScript(ctx context.Context, a *cli.App, r *request, spec *apiv1.JobSpec, script []byte) error {
	count, err := r.number("count", 1)
	if err != nil || count < 1 || count > rpc.MaxJobsPerSubmit {
		return cli.Usagef("--count is %q; it must be between 1 and %d", r.Text("count"), rpc.MaxJobsPerSubmit)
	}
	job, err := r.submission(spec, script)
	if err != nil {
		return err
	}
	if err := attachEvaluation(a, job, r.Text("evaluate")); err != nil {
		return err
	}
	job.IdempotencyKey = r.Text("idempotency-key")
	if r.Has("idempotency-key") && job.IdempotencyKey == "" {
		return cli.Usagef("--idempotency-key is empty, so a retry would submit the job again; give a key, or leave out the option")
	}
	if job.IdempotencyKey != "" && count > 1 {
		return cli.Usagef("--idempotency-key names one job, so it excludes --count; use --array")
	}
	if r.Has("wait") {
		a.Patient = true // outlast controller failovers
	}
	return a.WithClient(ctx, func(api *client.Client) error { return sendSubmission(ctx, a, api, r, job, int(count)) })
}

func sendSubmission(ctx context.Context, a *cli.App, c *client.Client, r *request, job *apiv1.JobSubmission, count int) error {
	if r.Has("test-only") {
		return estimateStart(ctx, a, c, job)
	}
	answer, err := submitJobs(ctx, c, job, count)
	if err != nil {
		return err
	}
	if a.JSON {
		if err := a.PrintJSON(answer); err != nil {
			return err
		}
	}
	for _, result := range answer.Results {
		switch {
		case result.Refusal != nil || a.JSON:
		case r.Has("parsable"):
			fmt.Fprintln(a.Out, result.JobId)
		case result.Repeated:
			fmt.Fprintf(a.Out, "Already submitted as job %d\n", result.JobId)
		default:
			fmt.Fprintf(a.Out, "Submitted job %d\n", result.JobId)
		}
	}
	if err := reportResults(a, answer.Results); err != nil {
		return err
	}
	if r.Has("wait") && job.IdempotencyKey != "" {
		return awaitKeyedJob(ctx, c, answer.Results[0].JobId)
	}
	if r.Has("wait") {
		return awaitSubmitted(ctx, c, answer.Results, job.Spec.Array)
	}
	return nil
}

// submitJobs sends count copies of a job in one request.
func submitJobs(ctx context.Context, c *client.Client, job *apiv1.JobSubmission, count int) (*apiv1.SubmitJobsResponse, error) {
	jobs := slices.Repeat([]*apiv1.JobSubmission{job}, count)
	return c.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: jobs})
}

// reportResults prints warnings and refusals, and returns an error if a job was refused.
func reportResults(a *cli.App, results []*apiv1.SubmitResult) error {
	var refusals []*apiv1.ErrorDetail
	for _, result := range results {
		for _, warning := range result.Warnings {
			fmt.Fprintln(a.ErrOut, "muster: note:", warning)
		}
		if result.Refusal != nil {
			refusals = append(refusals, result.Refusal)
		}
	}
	return a.ReportRefusals(refusals)
}

// estimateStart validates a job and prints when and where it would start.
func estimateStart(ctx context.Context, a *cli.App, c *client.Client, job *apiv1.JobSubmission) error {
	validated, err := c.Jobs().SubmitJobs(ctx, &apiv1.SubmitJobsRequest{Jobs: []*apiv1.JobSubmission{job}, ValidateOnly: true})
	if err != nil {
		return err
	}
	if err := reportResults(a, validated.Results); err != nil {
		return err
	}
	if result := validated.Results[0]; result.Repeated && !a.JSON {
		fmt.Fprintf(a.Out, "Already submitted as job %d\n", result.JobId)
		return nil
	}
	answer, err := submission.Try(ctx, c.Plan(), job)
	if err != nil {
		return err
	}
	expected := answer.GetExpected()
	switch {
	case answer.Refusal != nil:
		return a.ReportRefusals([]*apiv1.ErrorDetail{answer.Refusal})
	case a.JSON:
		return a.PrintJSON(answer)
	case expected.GetStartTime() == nil:
		reason := cmp.Or(answer.Sentence, "jobs without a time limit are ahead of it")
		fmt.Fprintf(a.Out, "The job is valid; its start time is unknown: %s\n", reason)
	default:
		start := describe.Timestamp(expected.GetStartTime())
		fmt.Fprintf(a.Out, "The job would start at %s on %s in partition %s\n", start, expected.GetNodeList(), expected.GetPartition())
	}
	return nil
}

// awaitSubmitted waits for the jobs, or for all elements of the arrays, and returns the highest exit code as an error.
func awaitSubmitted(ctx context.Context, c *client.Client, results []*apiv1.SubmitResult, array string) error {
	var worst *cli.ExitError
	for _, result := range results {
		jobs, err := awaitJobOrArray(ctx, c, result.JobId, array)
		if err != nil {
			return fmt.Errorf("wait for job %d: %w", result.JobId, err)
		}
		for _, job := range jobs {
			exit, failed := errors.AsType[*cli.ExitError](exitWithJob(job))
			if failed && (worst == nil || exit.Code > worst.Code) {
				worst = exit
			}
		}
	}
	if worst == nil {
		return nil
	}
	return worst
}

func awaitJobOrArray(ctx context.Context, c *client.Client, id uint32, array string) ([]*apiv1.Job, error) {
	if array != "" {
		return follow.ArrayEnd(ctx, c, id, array)
	}
	job, err := awaitJob(ctx, c, id, describe.HasEnded)
	return []*apiv1.Job{job}, err
}

// waitPollS is how long one WaitJob is held: less than the delay after which the client would ask a second controller too.
const waitPollS = 4

// awaitKeyedJob waits for a job that may have ended long ago, and returns its exit code as an error.
func awaitKeyedJob(ctx context.Context, c *client.Client, id uint32) error {
	for {
		answer, err := c.Wait().WaitJob(ctx, &apiv1.WaitJobRequest{JobId: id, TimeoutS: proto.Uint32(waitPollS)})
		switch {
		case err != nil:
			return fmt.Errorf("wait for job %d: %w", id, err)
		case !answer.GetEnded():
			continue
		case answer.GetExitCode() == 0:
			return nil
		}
		job := answer.Job
		err = fmt.Errorf("job %s ended as %s: %s", jobreport.Name(job), describe.JobState(job), describe.JobReason(job))
		return &cli.ExitError{Code: int(answer.GetExitCode()), Err: err}
	}
}
