package jobs

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// ReplaceCommand is `muster replace`.
func ReplaceCommand(a *cli.App) *cobra.Command {
	var job string
	report := &apiv1.NodeReport{}
	c := &cobra.Command{
		Use: "replace NODE… --reason TEXT [--job JOB]", Short: "Move a running job off nodes that seem slow or faulty", Args: cli.AtLeastOne("node names"),
		Long: `Report nodes of a running job, and move the job off them. The job keeps running until it has replacements. It then gets a
notice, and restarts in place; with --group-size only the nodes' groups restart. The job never gets these nodes again. They run the
site's failure checks before other work, and are not drained. Inside a job, JOB defaults to the current job.`,
		Example: `  muster replace gpu17 --job 4711 --reason "30 % slower than the others"`,
		RunE: func(c *cobra.Command, args []string) (err error) {
			if report.Nodes, err = cli.ParseHostLists(args); err != nil {
				return err
			}
			if report.Reason == "" {
				return cli.Usagef("replace needs --reason, which operators see in the nodes' history")
			}
			var named []string
			if job != "" {
				named = []string{job}
			}
			return jobselect.WithJob(a, c, named, func(ctx context.Context, api *client.Client, id uint32) error {
				return sendReport(ctx, a, api, id, report)
			})
		},
	}
	c.Flags().StringVar(&job, "job", "", "the `job`")
	c.Flags().StringVar(&report.Reason, "reason", "", "`text` that says what is wrong")
	c.Flags().BoolVar(&report.Immediately, "now", false, "leave the nodes at once, without replacements at hand and without time to save")
	return c
}

func sendReport(ctx context.Context, a *cli.App, api *client.Client, job uint32, report *apiv1.NodeReport) error {
	attempt, when := recovery.Find(os.Getenv).AttemptOf(job), "when it has replacements"
	if report.Immediately {
		when = "now"
	}
	if report.Immediately && attempt != 0 {
		ctx = recovery.OutlastOwnEnd(ctx)
	}
	answer, err := updateInTurn(ctx, api.Jobs(), &apiv1.UpdateJobRequest{
		JobIds: []uint32{job}, Attempt: attempt, Change: &apiv1.UpdateJobRequest_Replace{Replace: report},
	})
	if err != nil {
		return err
	}
	for _, refusal := range answer.Refusals {
		refusal.Sentence = fmt.Sprintf("cannot exclude %s from job %d: %s", notation.Fold(report.Nodes), job, refusal.Sentence)
	}
	return a.ReportChange(answer, answer.Refusals, func() {
		if len(answer.Refusals) == 0 {
			fmt.Fprintf(a.Out, "Job %d leaves %s %s\n", job, notation.Fold(report.Nodes), when)
		}
	})
}

// updateInTurn repeats an update of one job for as long as others overtake it, as when several ranks report their nodes at once.
func updateInTurn(ctx context.Context, jobs apiv1connect.JobServiceClient, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	for {
		request.RequestId = client.NewRequestID()
		answer, err := jobs.UpdateJob(ctx, request)
		if err != nil || len(answer.Refusals) != 1 || answer.Refusals[0].Reason != "JOB_CHANGED" {
			return answer, err
		}
	}
}
