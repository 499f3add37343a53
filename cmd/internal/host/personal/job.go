package personal

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// jobPollSeconds is how soon a job's wait is noticed. Its end is noticed at once.
	jobPollSeconds = 5
	// outputTimeout is the time that the rest of an ended job's output gets.
	outputTimeout = 10 * time.Second
)

// submit continues the last job's run if the script has the same arguments. Other arguments may mean another experiment.
func (c *coordinator) submit(ctx context.Context, spec *apiv1.JobSpec) error {
	if err := c.cancelJob(ctx); err != nil {
		return err
	}
	args := append([]string{"--parsable"}, siteOptions...)
	if spec.StdoutPath == "" {
		args = append(args, "--output="+strings.ReplaceAll(string(c.dir), "%", "%%")+"/job-%j.out")
	}
	switch last := c.record.Job; {
	case last == 0 || spec.Array != "":
	case c.hasNeverSaved(ctx, last): // With --from-job the script would be held.
		say("job %d has no recorded checkpoint, so the script starts from the beginning unless it finds its own", last)
	case slices.Equal(spec.Args, c.record.Args):
		say("continuing from the checkpoints of job %d; to start afresh, use another --dir", last)
		args = append(args, fmt.Sprintf("--from-job=%d", last))
	default:
		say("job %d had other arguments, so its checkpoints are used only with --from-job=%[1]d", last)
	}
	command := c.command(ctx, c.dir.path("bin", "sbatch"), append(args, c.options.Sbatch...)...)
	command.Stdout = nil
	output, err := command.Output()
	if err != nil {
		return fmt.Errorf("the script was refused (%w). The cluster has only what the outer job asked Slurm for: see its -N, -c, --mem "+
			"and --gpus-per-node. Inside, ask for GPUs without a type", err)
	}
	number, _, _ := strings.Cut(strings.TrimSpace(string(output)), ";")
	id, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return fmt.Errorf("sbatch submitted no job, and printed %q", output)
	}
	c.record.Job, c.record.Args = uint32(id), spec.Args
	say("the script is job %d", id)
	return c.dir.writeRecord(c.record)
}

// hasNeverSaved reports whether a job is known to have saved nothing, or only a part of its first numbered checkpoint.
func (c *coordinator) hasNeverSaved(ctx context.Context, job uint32) bool {
	ledger, err := c.api.Checkpoints().ListCheckpoints(ctx, &apiv1.ListCheckpointsRequest{JobId: job})
	mayHaveBeenComplete := func(entry *apiv1.Checkpoint) bool {
		return entry.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL || entry.Pruned || entry.Step == 0
	}
	return err == nil && !slices.ContainsFunc(ledger.Checkpoints, mayHaveBeenComplete)
}

// cancelJob leaves a job alone that has ended.
func (c *coordinator) cancelJob(ctx context.Context) error {
	if c.record.Job == 0 {
		return nil
	}
	_, err := c.api.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{c.record.Job}}})
	return err
}

// passOnOutput copies the job's output. The returned function waits for the rest of it.
func (c *coordinator) passOnOutput(ctx context.Context) (finish func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		logs := c.command(ctx, filepath.Join(c.binDir, "muster"), "logs", "--follow", "--timeout=10m", fmt.Sprint(c.record.Job))
		if err := logs.Run(); err != nil && ctx.Err() == nil {
			say("the output is no longer copied; `muster attach %s scontrol show job %d` names its file", c.dir, c.record.Job)
		}
	}()
	return func() {
		defer time.AfterFunc(outputTimeout, cancel).Stop()
		<-done
		cancel()
	}
}

// awaitJob returns the job's exit code, or gives the allocation up when the job has not run for MaxWait.
func (c *coordinator) awaitJob(ctx context.Context) (exitCode int, _ error) {
	lastRan, obstacle := time.Now(), ""
	for ctx.Err() == nil {
		answer, err := c.api.Wait().WaitJob(ctx, &apiv1.WaitJobRequest{JobId: c.record.Job, TimeoutS: new(uint32(jobPollSeconds))})
		switch {
		case err != nil:
			obstacle = rpc.Sentence(err)
			wake.Sleep(ctx, time.Second)
		case answer.GetEnded():
			return int(answer.GetExitCode()), nil
		case answer.State == apiv1.JobState_JOB_STATE_PENDING:
			obstacle = cmp.Or(answer.Job.Status.Sentence, value.Reason(answer.Job.Status))
		default:
			lastRan = time.Now()
		}
		if time.Since(lastRan) > c.options.MaxWait {
			say("job %d has not run for %v, so the allocation is given up: %s", c.record.Job, c.options.MaxWait, obstacle)
			return 1, nil
		}
	}
	return 0, context.Cause(ctx)
}
