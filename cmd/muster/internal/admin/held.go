package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const clusterHeldHelp = `List the jobs that a restore or recovery has held, because they may have run already.

RAN is "yes" if a node has started the job and the state lacks its outcome. It is "unknown" if no node reported a start, but the
reports are incomplete. Owners decide for their own jobs with "scontrol release" and "scancel".

A second table lists the active jobs of which the restore could not keep everything, such as the right to be requeued.`

// maxReleasesPerRequest keeps a request within one log entry, also if each record is a long list of array elements.
const maxReleasesPerRequest = 100

func heldCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "held", Short: "List or release the jobs that a restore has held", Long: clusterHeldHelp, Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error { return listHeldByRestore(ctx, a, api) }),
	}
	var all bool
	release := &cobra.Command{
		Use: "release", Short: "Release the held jobs of which no node reported a start", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			return releaseHeldByRestore(ctx, a, api, all)
		}),
	}
	release.Flags().BoolVar(&all, "all", false, "also release the jobs that have run, which then run again")
	c.AddCommand(release)
	return c
}

// findAffectedByRestore returns the active jobs that a restore has held, and those for which it has left a warning.
func findAffectedByRestore(ctx context.Context, c *client.Client) (held, warned []*apiv1.Job, err error) {
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Active: true}}
	err = jobselect.ForEachPage(ctx, c, request, func(page *apiv1.ListJobsResponse) error {
		for _, job := range page.Jobs {
			if job.Status.GetRestoreHold() != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED {
				held = append(held, job)
			}
			if job.Status.GetRestoreWarningMessage() != "" {
				warned = append(warned, job)
			}
		}
		return nil
	})
	return held, warned, err
}

func hasRunBeforeRestore(job *apiv1.Job) bool {
	return job.Status.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_STARTED
}

func listHeldByRestore(ctx context.Context, a *cli.App, c *client.Client) error {
	held, warned, err := findAffectedByRestore(ctx, c)
	switch {
	case err != nil:
		return err
	case a.JSON:
		return a.PrintJSON(&apiv1.ListJobsResponse{Jobs: held})
	case len(held) == 0:
		fmt.Fprintln(a.Out, "No job is held by a restore.")
	default:
		writeHeldJobs(a, held)
	}
	if len(warned) > 0 {
		t := &cli.Table{Header: []string{"JOB", "NAME", "USER", "WARNING"}}
		for _, job := range warned {
			t.Add(formatHeldJobID(job), job.Spec.GetName(), job.Owner.GetUser(), job.Status.RestoreWarningMessage)
		}
		fmt.Fprintln(a.Out)
		t.Write(a.Out, a.Colour)
	}
	return nil
}

func writeHeldJobs(a *cli.App, held []*apiv1.Job) {
	t := &cli.Table{Header: []string{"JOB", "NAME", "USER", "RAN", "REASON"}}
	for _, job := range held {
		ran := "unknown"
		if hasRunBeforeRestore(job) {
			ran = "yes"
		}
		t.Add(formatHeldJobID(job), job.Spec.GetName(), job.Owner.GetUser(), ran, job.Status.Sentence)
	}
	t.Write(a.Out, a.Colour)
}

func formatHeldJobID(job *apiv1.Job) string {
	status := job.Status
	if status.ArrayJobId == 0 {
		return strconv.FormatUint(uint64(job.Id), 10)
	}
	if _, err := strconv.ParseUint(status.ArrayIndexes, 10, 32); err == nil {
		return fmt.Sprintf("%d_%s", status.ArrayJobId, status.ArrayIndexes)
	}
	return fmt.Sprintf("%d_[%s]", status.ArrayJobId, status.ArrayIndexes)
}

func releaseHeldByRestore(ctx context.Context, a *cli.App, c *client.Client, all bool) error {
	held, _, err := findAffectedByRestore(ctx, c)
	if err != nil {
		return err
	}
	chosen := slices.DeleteFunc(slices.Clone(held), func(job *apiv1.Job) bool { return !all && hasRunBeforeRestore(job) })
	outcome := &apiv1.UpdateJobResponse{}
	for jobs := range slices.Chunk(chosen, maxReleasesPerRequest) {
		answer, err := c.Jobs().UpdateJob(ctx, requestToRelease(jobs))
		if err != nil {
			return err
		}
		proto.Merge(outcome, answer)
	}
	return a.ReportChange(outcome, outcome.Refusals, func() {
		fmt.Fprintf(a.Out, "Released: %d\n", len(chosen)-len(outcome.Refusals))
		if kept := len(held) - len(chosen); kept > 0 {
			fmt.Fprintf(a.Out, "Still held, because they have run: %d\n", kept)
		}
	})
}

// requestToRelease names array elements one record at a time: the id of an array would release all of its elements.
func requestToRelease(jobs []*apiv1.Job) *apiv1.UpdateJobRequest {
	request := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), Change: &apiv1.UpdateJobRequest_Hold{Hold: false}}
	for _, job := range jobs {
		if array := job.Status.ArrayJobId; array != 0 {
			request.Elements = append(request.Elements, &apiv1.ArrayElements{JobId: array, Indexes: job.Status.ArrayIndexes})
		} else {
			request.JobIds = append(request.JobIds, job.Id)
		}
	}
	return request
}
