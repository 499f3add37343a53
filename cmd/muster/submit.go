package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/submission"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/follow"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

func (a *app) submitCommand() *cobra.Command {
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
	c.RunE = func(c *cobra.Command, args []string) error {
		wrap := r.Text("wrap")
		script, name, err := a.script(wrap, args)
		if err != nil {
			return err
		}
		if directive.Present(script) {
			fmt.Fprintln(a.errOut, "muster: note: the script's #SBATCH lines are ignored; submit it with sbatch to apply them")
		}
		spec, err := r.spec(a.errOut)
		if err != nil {
			return err
		}
		spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
		spec.Name = cmp.Or(spec.Name, name)
		if wrap == "" {
			spec.Args = args[1:]
			spec.CommandLine = strings.Join(args, " ")
		}
		return a.submit(c.Context(), r, spec, script)
	}
	return c
}

// script returns the batch script and the job's name.
func (a *app) script(wrap string, args []string) (script []byte, name string, err error) {
	switch {
	case wrap != "" && len(args) > 0:
		return nil, "", usagef("--wrap and a script (%s) exclude each other", args[0])
	case wrap != "":
		return []byte("#!/bin/sh\n" + wrap + "\n"), "wrap", nil
	case len(args) == 0:
		return nil, "", usagef("submit needs a script, or a command with --wrap")
	}
	name = filepath.Base(args[0])
	if args[0] == "-" {
		name = "stdin"
		script, err = io.ReadAll(io.LimitReader(a.in, rpc.MaxScriptBytes+1))
	} else {
		script, err = os.ReadFile(args[0])
	}
	if err != nil {
		return nil, "", fmt.Errorf("read the script: %w", err)
	}
	switch {
	case len(script) > rpc.MaxScriptBytes:
		return nil, "", fmt.Errorf("%s has more than %d bytes: submit a small script that starts the large one", args[0], rpc.MaxScriptBytes)
	case !strings.HasPrefix(string(script), "#!"):
		return nil, "", fmt.Errorf("%s does not begin with #! and a shell: write, for example, #!/bin/bash as its first line", args[0])
	}
	first, _, _ := strings.Cut(string(script), "\n")
	if strings.HasSuffix(first, "\r") {
		return nil, "", fmt.Errorf("%s has DOS line ends, which no shell understands: convert it with dos2unix", args[0])
	}
	return script, name, nil
}

// submit stores --count jobs and prints their IDs.
func (a *app) submit(ctx context.Context, r *request, spec *apiv1.JobSpec, script []byte) error {
	count, err := r.number("count", 1)
	if err != nil || count < 1 || count > rpc.MaxJobsPerSubmit {
		return usagef("--count is %q; it must be between 1 and %d", r.Text("count"), rpc.MaxJobsPerSubmit)
	}
	job, err := r.submission(spec, script)
	if err != nil {
		return err
	}
	job.IdempotencyKey = r.Text("idempotency-key")
	if r.Has("idempotency-key") && job.IdempotencyKey == "" {
		return usagef("--idempotency-key is empty, so a retry would submit the job again; give a key, or leave out the option")
	}
	if job.IdempotencyKey != "" && count > 1 {
		return usagef("--idempotency-key names one job, so it excludes --count; use --array")
	}
	if r.Has("wait") {
		a.patient = true // outlast controller failovers
	}
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if r.Has("test-only") {
		return a.estimateStart(ctx, c, job)
	}
	answer, err := submitJobs(ctx, c, job, int(count))
	if err != nil {
		return err
	}
	if a.json {
		if err := a.printJSON(answer); err != nil {
			return err
		}
	}
	for _, result := range answer.Results {
		switch {
		case result.Refusal != nil || a.json:
		case r.Has("parsable"):
			fmt.Fprintln(a.out, result.JobId)
		case result.Repeated:
			fmt.Fprintf(a.out, "Already submitted as job %d\n", result.JobId)
		default:
			fmt.Fprintf(a.out, "Submitted job %d\n", result.JobId)
		}
	}
	if err := a.reportResults(answer.Results); err != nil {
		return err
	}
	if r.Has("wait") && job.IdempotencyKey != "" {
		return a.awaitKeyedJob(ctx, c, answer.Results[0].JobId)
	}
	if r.Has("wait") {
		return a.awaitSubmitted(ctx, c, answer.Results, spec.Array)
	}
	return nil
}

// submitJobs sends count copies of a job in one request.
func submitJobs(ctx context.Context, c *client.Client, job *apiv1.JobSubmission, count int) (*apiv1.SubmitJobsResponse, error) {
	jobs := slices.Repeat([]*apiv1.JobSubmission{job}, count)
	return submission.Send(ctx, c.Jobs(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: jobs})
}

// reportResults prints warnings and refusals, and returns an error if a job was refused.
func (a *app) reportResults(results []*apiv1.SubmitResult) error {
	var refusals []*apiv1.ErrorDetail
	for _, result := range results {
		for _, warning := range result.Warnings {
			fmt.Fprintln(a.errOut, "muster: note:", warning)
		}
		if result.Refusal != nil {
			refusals = append(refusals, result.Refusal)
		}
	}
	return a.refused(refusals)
}

// estimateStart validates a job and prints when and where it would start.
func (a *app) estimateStart(ctx context.Context, c *client.Client, job *apiv1.JobSubmission) error {
	validated, err := submission.Send(ctx, c.Jobs(), &apiv1.SubmitJobsRequest{Jobs: []*apiv1.JobSubmission{job}, ValidateOnly: true})
	if err != nil {
		return err
	}
	if err := a.reportResults(validated.Results); err != nil {
		return err
	}
	if result := validated.Results[0]; result.Repeated && !a.json {
		fmt.Fprintf(a.out, "Already submitted as job %d\n", result.JobId)
		return nil
	}
	answer, err := submission.Try(ctx, c.Plan(), job)
	if err != nil {
		return err
	}
	expected := answer.GetExpected()
	switch {
	case answer.Refusal != nil:
		return a.refused([]*apiv1.ErrorDetail{answer.Refusal})
	case a.json:
		return a.printJSON(answer)
	case expected.GetStartTime() == nil:
		reason := cmp.Or(answer.Sentence, "jobs without a time limit are ahead of it")
		fmt.Fprintf(a.out, "The job is valid; its start time is unknown: %s\n", reason)
	default:
		start := expected.GetStartTime().AsTime().Local().Format(time.DateTime)
		fmt.Fprintf(a.out, "The job would start at %s on %s in partition %s\n", start, expected.GetNodeList(), expected.GetPartition())
	}
	return nil
}

// awaitSubmitted waits for the jobs, or for all elements of the arrays, and returns the highest exit code as an error.
func (a *app) awaitSubmitted(ctx context.Context, c *client.Client, results []*apiv1.SubmitResult, array string) error {
	var worst *exitError
	for _, result := range results {
		jobs, err := awaitJobOrArray(ctx, c, result.JobId, array)
		if err != nil {
			return fmt.Errorf("wait for job %d: %w", result.JobId, err)
		}
		for _, job := range jobs {
			exit, failed := errors.AsType[*exitError](a.ending(job))
			if failed && (worst == nil || exit.code > worst.code) {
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
	job, err := awaitJob(ctx, c, id, ended)
	return []*apiv1.Job{job}, err
}
