package drill

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

const warning = `This restarts job %d twice: by killing one of its ranks, and by a notice.
A program that starts over may overwrite its saves. Muster stops it at the first step that it prints,
or else only after it has saved. Copy any checkpoint that you cannot afford to lose.
`

// Command is `muster drill`.
func Command(a *cli.App) *cobra.Command {
	d := &drill{app: a}
	c := &cobra.Command{
		Use: "drill [flags] JOB", Short: "Test whether your running job survives a crash and a notice",
		Long: `Wait for a verified checkpoint, kill a rank, and check the step at which the program resumes. Then do the same with
a notice. Print what is protected, and what each failure has cost. The exit code is 1 if an answer is no, or if the
drill could not be finished.

A drill blames no node and counts towards no limit on restarts. A program that starts over is killed at its first step
and its job is held, even if this command has ended. A job that would not start again is left running, unless you give --force.`,
		Example: "  muster drill 4711",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("drill takes one job id; squeue --me lists your jobs")
			}
			if d.patience <= 0 {
				return cli.Usagef("--wait takes a time above 0, such as 30m")
			}
			return jobselect.WithJob(a, c, args, d.run)
		},
	}
	c.Flags().BoolVarP(&d.isConfirmed, "yes", "y", false, "do not ask first")
	c.Flags().BoolVar(&d.isForced, "force", false, "interrupt the job even if it would not start again")
	c.Flags().DurationVar(&d.patience, "wait", 3*time.Hour, "longest `time` to wait for each checkpoint and each resume")
	return c
}

func (d *drill) run(ctx context.Context, api *client.Client, id uint32) error {
	d.api, d.id = api, id
	if err := d.refresh(ctx); err != nil {
		return err
	}
	if err := d.checkJob(ctx); err != nil {
		return err
	}
	// Each round asks again. This spares the owner the wait for a checkpoint.
	if d.job.Job.Status.State == apiv1.JobState_JOB_STATE_RUNNING && !d.isForced {
		if err := jobselect.CheckRestart(ctx, d.app, api.Plan(), id, false); err != nil {
			return err
		}
	}
	fmt.Fprintf(d.app.ErrOut, warning, id)
	if saves := jobreport.FindCheck(d.job.Protection, apiv1.ProtectionCheck_QUESTION_SAVES); saves.GetRemedy() != "" {
		fmt.Fprintf(d.app.ErrOut, "Saves found: %s.\nRemedy: %s.\n", saves.Message, saves.Remedy)
	}
	if !d.isConfirmed {
		if err := d.app.Confirm(ctx, "Continue?"); err != nil {
			return err
		}
	}
	err := d.runRound(ctx, apiv1.Drill_KIND_CRASH)
	if err == nil {
		err = d.runRound(ctx, apiv1.Drill_KIND_NOTICE)
	}
	return d.report(err)
}

// checkJob finds before any wait what the controllers would refuse after it.
func (d *drill) checkJob(ctx context.Context) error {
	if err := d.checkAlive(); err != nil {
		return err
	}
	caller, err := d.api.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
	switch job := d.job.Job; {
	case err != nil:
		return err
	case caller.Principal.GetUid() != job.Owner.GetUid():
		return fmt.Errorf("only its owner %s may drill job %d", job.Owner.GetUser(), d.id)
	case job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH:
		return fmt.Errorf("job %d is not a batch job, so nothing restarts it; submit it with sbatch --auto-resume", d.id)
	case policy.Observes(job.Spec):
		return fmt.Errorf("job %d only observes, so nothing restarts it; run: muster policy set %[1]d --act", d.id)
	case !policy.Acts(job.Spec, policy.Crash):
		return fmt.Errorf("job %d is not protected; submit it with --auto-resume, or run: muster restart %[1]d --auto-resume", d.id)
	case job.Spec.Recovery.GroupSize > 0:
		return fmt.Errorf("job %d cannot be drilled: its replica groups recover from each other, not from a checkpoint", d.id)
	}
	return nil
}
