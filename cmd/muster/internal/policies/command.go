package policies

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/rpc/client"
)

// Command is `muster policy`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "policy", Short: "Show, change or try what Muster may do to a job", Args: cli.NoArguments,
		Long: `A job with --auto-resume has a policy: its limits, and the response to each kind of finding, such as a crash or a NaN.
The response is act, warn (only record what Muster would do) or off.`,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(showCommand(a), setCommand(a), tryCommand(a))
	return c
}

func setCommand(a *cli.App) *cobra.Command {
	var observes, acts bool
	c := &cobra.Command{
		Use: "set [flags] JOB [FINDING=RESPONSE…] [LIMIT=VALUE…]", Short: "Change the policy of your job, without a restart",
		Long: `Change responses and limits at once; "muster policy show" lists their names. A response is act, warn or off, and a time
needs a unit. To change how the program is described, use "muster restart --policy".`,
		Example: `  muster policy set 4711 nan-loss=warn standstill=20m
  muster policy set 4711 --act`,
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case observes && acts:
				return cli.Usagef("--observe and --act exclude each other; omit one of them")
			case len(args) == 0 || len(args) == 1 && !observes && !acts:
				return cli.Usagef("set takes a job and a change, for example: muster policy set 4711 nan-loss=warn")
			}
			change, err := recovery.ParseChange(args[1:])
			if err != nil {
				return cli.Usagef("%v", err)
			}
			if observes || acts {
				change.Observes = &observes
			}
			return jobselect.WithJob(a, c, args[:1], func(ctx context.Context, api *client.Client, id uint32) error {
				return sendChange(ctx, a, api, id, change)
			})
		},
	}
	c.Flags().BoolVar(&observes, "observe", false, "only record from now on, as with --auto-resume=observe")
	c.Flags().BoolVar(&acts, "act", false, "act from now on, as with --auto-resume")
	return c
}

func sendChange(ctx context.Context, a *cli.App, api *client.Client, id uint32, change *apiv1.PolicyChange) error {
	answer, err := api.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{id}, Change: &apiv1.UpdateJobRequest_Policy{Policy: change},
	})
	if err != nil {
		return err
	}
	return a.ReportChange(answer, answer.Refusals, func() {
		if len(answer.Refusals) == 0 {
			fmt.Fprintf(a.Out, "Changed the policy of job %d\n", id)
			warnOfPastDivergence(ctx, a, api, id)
		}
	})
}

// warnOfPastDivergence is needed because a divergence is reported once, so a changed policy does not act on it.
func warnOfPastDivergence(ctx context.Context, a *cli.App, api *client.Client, id uint32) {
	job, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		fmt.Fprintf(a.ErrOut, "warning: cannot read the findings so far: %v; see muster policy show %d\n", err, id)
		return
	}
	if found := findUnhandledDivergence(job); found != nil {
		fmt.Fprintf(a.ErrOut, "warning: the change does not apply to an earlier finding: %s; "+
			"to go back to a sound save, run: muster restart %d --from-step STEP\n", found.Message, id)
	}
}

// findUnhandledDivergence returns a divergence that the last attempt has only recorded, and that would now be acted on.
func findUnhandledDivergence(job *apiv1.GetJobResponse) *apiv1.Finding {
	if len(job.Attempts) == 0 {
		return nil
	}
	for _, f := range job.Attempts[len(job.Attempts)-1].Findings {
		isDivergence := f.Kind == policy.NaNLoss || f.Kind == policy.NaNWeights || f.Kind == policy.FailureLine
		if isDivergence && f.Response == policy.Warn && policy.Acts(job.Job.Spec, f.Kind) {
			return f
		}
	}
	return nil
}
