package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// EventsCommand is `muster events`.
func EventsCommand(a *cli.App) *cobra.Command {
	var s jobselect.Selection
	var after string
	var present bool
	c := &cobra.Command{
		Use: "events [flags] [JOB…]", Short: "Stream job and step state changes",
		Long: `Print job and step state changes in order, until interrupted.

Each line ends with its revision (with --json: the field "revision"). Pass a revision to --after, on any controller, to
resume the stream without a gap. If that revision has been compacted, a warning is printed, followed by the current state.
With --json each line is one WatchJobsResponse. With --state, only jobs that change to or within those states are printed,
and no steps.`,
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := jobselect.MakeFilter(c.Context(), a, s, args)
			if err != nil {
				return err
			}
			from, err := parseRevision(after)
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error { return printEvents(c.Context(), a, api, filter, from, present) })
		},
	}
	s.AddFlags(c.Flags())
	c.Flags().StringVar(&after, "after", "", "print changes after this `revision`")
	c.Flags().BoolVar(&present, "present", false, "print the current state of all jobs first")
	return c
}

// parseRevision reads INCARNATION.INDEX.ORDINAL.
func parseRevision(text string) (*apiv1.Revision, error) {
	if text == "" {
		return nil, nil
	}
	revision, err := clusterconfig.ParseRevision(text)
	if err != nil {
		return nil, cli.Usagef("--after %q: use a revision as printed by muster events, for example 1.4711.0", text)
	}
	return revision, nil
}

// printEvents prints changes; a stream that breaks goes on at the next controller.
func printEvents(ctx context.Context, a *cli.App, c *client.Client, filter *apiv1.JobFilter, after *apiv1.Revision, present bool) error {
	if after == nil && !present {
		answer, err := c.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Page: &apiv1.Page{Size: 1}, Brief: true})
		if err != nil {
			return err
		}
		after = answer.Info.GetRevision()
	}
	for {
		var err error
		after, err = watchOnce(ctx, a, c, filter, after)
		if isTokenRefused(err) {
			err = confirmRefusedToken(ctx, c)
		}
		if ctx.Err() != nil {
			return nil // interrupted: the usual end
		}
		if err != nil {
			return err
		}
		if !wake.Sleep(ctx, watchPause) {
			return nil
		}
	}
}

// endsWatch reports whether a controller has refused the watch.
func endsWatch(err error) bool {
	return isTokenRefused(err) || (errdetail.Reason(err) != "" && !cli.IsNoAnswer(err))
}

func isTokenRefused(err error) bool {
	switch errdetail.Reason(err) {
	case rpc.ReasonTokenExpired, rpc.ReasonTokenRevoked, rpc.ReasonTokenSuspended, rpc.ReasonTokenOrphaned:
		return true
	}
	return false
}

// confirmRefusedToken returns the refusal if a new call gets it too. A stream also ends when a token expires that the client can renew.
func confirmRefusedToken(ctx context.Context, c *client.Client) error {
	_, err := c.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Page: &apiv1.Page{Size: 1}, Brief: true})
	if isTokenRefused(err) {
		return err
	}
	return nil
}

// watchOnce prints changes until the stream breaks, and returns where to go on. An error is one that another try will
// not cure.
func watchOnce(ctx context.Context, a *cli.App, c *client.Client, filter *apiv1.JobFilter, after *apiv1.Revision) (*apiv1.Revision, error) {
	stream, err := c.Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{Filter: filter, After: after})
	if err != nil {
		if endsWatch(err) {
			return after, err
		}
		return after, nil
	}
	defer stream.Close()
	for {
		change, err := stream.Receive()
		if endsWatch(err) {
			return after, err // a controller said no
		} else if err != nil {
			return after, nil // the controller ended or died, in the middle of a message perhaps
		}
		if change.Relist {
			fmt.Fprintf(a.ErrOut, "muster: revision %s has been compacted; printing the current state\n", clusterconfig.FormatRevision(after))
			return nil, nil
		}
		if change.Revision != nil {
			after = change.Revision
		}
		keepStates(change, filter.GetStates())
		if len(change.Jobs)+len(change.Steps)+len(change.Removed) == 0 {
			continue
		}
		if a.JSON {
			if err := a.PrintJSONLine(change); err != nil {
				return after, err
			}
			continue
		}
		printChange(a, change)
	}
}

// keepStates reduces a message to the jobs in the given states, if there are any. WatchJobs applies states only to the initial jobs.
func keepStates(change *apiv1.WatchJobsResponse, states []apiv1.JobState) {
	if len(states) == 0 {
		return
	}
	change.Jobs = slices.DeleteFunc(change.Jobs, func(j *apiv1.Job) bool { return !slices.Contains(states, j.GetStatus().GetState()) })
	change.Steps, change.Removed = nil, nil
}

func printChange(a *cli.App, change *apiv1.WatchJobsResponse) {
	at := clusterconfig.FormatRevision(change.Revision)
	line := func(format string, args ...any) {
		text := time.Now().Format("15:04:05") + "  " + fmt.Sprintf(format, args...)
		fmt.Fprintf(a.Out, "%s  [%s]\n", strings.TrimRight(text, " "), at)
	}
	colour := func(state string) string {
		if a.Colour {
			return cli.PaintState(state)
		}
		return state
	}
	for _, j := range change.Jobs {
		detail := j.Status.NodeList
		if sentence := describe.JobReason(j); sentence != "" {
			detail = strings.TrimSpace(detail + " (" + sentence + ")")
		}
		if change := j.Status.NodeChange; change != nil && !j.Status.Completing && j.Status.State == apiv1.JobState_JOB_STATE_RUNNING {
			detail += " (" + jobreport.NodeChange(change) + ")"
		}
		for _, warning := range jobreport.Warnings(&apiv1.Attempt{Observations: j.Status.Observations}) {
			detail += " (" + warning + ")"
		}
		if describe.HasEnded(j) {
			detail = strings.TrimSpace(detail + " exit " + value.ExitCode(j.Status.ExitCode, j.Status.ExitSignal))
		}
		line("job %d %s  %s  attempt %d  %s", j.Id, notation.Printable(j.Spec.GetName()), colour(describe.JobState(j)), j.Status.Attempt, notation.Printable(detail))
	}
	for _, s := range change.Steps {
		line("step %s %s  %s  attempt %d  %s %s", describe.StepName(s), notation.Printable(s.Spec.GetName()), colour(describe.StepState(s)), s.Attempt,
			s.NodeList, notation.Printable(jobreport.StepEnd(s)))
	}
	for _, id := range change.Removed {
		line("job %d  removed from controller memory", id)
	}
}
