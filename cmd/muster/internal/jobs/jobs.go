package jobs

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/cmd/muster/internal/timeflag"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// ListCommand is `muster jobs`.
func ListCommand(a *cli.App) *cobra.Command {
	var s jobselect.Selection
	var all bool
	var limit int
	var from, to string
	c := &cobra.Command{
		Use: "jobs [flags] [JOB…]", Short: "List jobs",
		Long: `List pending and running jobs. With --all, a terminal --state, a time or job ids, also list finished jobs, as far back as the history goes.

A time is 12h (that long ago), 2026-03-01 or 2026-03-01T08:00 (local time), or RFC 3339 with an offset.`,
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := jobselect.MakeFilter(c.Context(), a, s, args)
			if err != nil {
				return err
			}
			if filter.EndedSince, err = timeflag.Parse("--from", from, time.Now()); err != nil {
				return err
			}
			if filter.SubmittedBefore, err = timeflag.Parse("--to", to, time.Now()); err != nil {
				return err
			}
			filter.Active = !all && len(args) == 0 && len(s.States) == 0 && from == "" && to == ""
			return a.WithClient(c.Context(), func(api *client.Client) error { return listJobs(c.Context(), a, api, filter, limit) })
		},
	}
	s.AddFlags(c.Flags())
	c.Flags().BoolVarP(&all, "all", "a", false, "include finished jobs")
	c.Flags().StringVar(&from, "from", "", "only jobs that had not ended by this `time`")
	c.Flags().StringVar(&to, "to", "", "only jobs that were submitted before this `time`")
	c.Flags().IntVar(&limit, "limit", 0, "list only the newest `n` jobs (0: all)")
	return c
}

// listJobs keeps only the text of each page.
func listJobs(ctx context.Context, a *cli.App, c *client.Client, filter *apiv1.JobFilter, limit int) error {
	if limit <= 0 {
		limit = math.MaxInt
	}
	t := cli.Table{
		Header: []string{"JOB", "NAME", "USER", "PARTITION", "STATE", "TIME", "NODES", "GPUS", "EXIT", "NODELIST / REASON"},
		Right:  map[int]bool{0: true, 5: true, 6: true, 7: true},
		Paint:  cli.PaintStates(4),
	}
	var records spool.Records
	rest := &apiv1.ListJobsResponse{}
	err := jobselect.ForEachPage(ctx, c, &apiv1.ListJobsRequest{Filter: filter, Brief: !a.JSON}, func(page *apiv1.ListJobsResponse) error {
		newest := page.Jobs[max(0, len(page.Jobs)-limit):]
		if a.JSON {
			rest.Info = page.Info
			return cli.AddJSON(&records, newest)
		}
		now := time.Now()
		for _, j := range newest {
			t.Add(jobRow(j, now)...)
		}
		t.KeepLast(limit)
		return nil
	})
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSONList(rest, &records, limit)
	}
	t.Write(a.Out, a.Colour)
	return nil
}

func jobRow(j *apiv1.Job, now time.Time) []string {
	st := j.Status
	where, exit := st.NodeList, ""
	switch {
	case describe.HasEnded(j):
		exit = value.ExitCode(st.ExitCode, st.ExitSignal)
		if sentence := describe.JobReason(j); sentence != "" && st.State != apiv1.JobState_JOB_STATE_COMPLETED {
			where = strings.TrimSpace(where + " (" + sentence + ")")
		}
	case st.State == apiv1.JobState_JOB_STATE_PENDING:
		if where = describe.JobReason(j); where != "" {
			where = "(" + where + ")"
		}
	}
	nodes, gpus := "", ""
	if n := cmp.Or(st.NumNodes, j.Spec.GetResources().GetNodesMin()); n > 0 {
		nodes = strconv.Itoa(int(n))
	}
	if st.NumGpus > 0 {
		gpus = strconv.Itoa(int(st.NumGpus))
	}
	return []string{
		jobreport.Name(j), j.Spec.Name, j.Owner.GetUser(), st.Partition, describe.JobState(j), describe.RunTime(st, now), nodes, gpus, exit, where,
	}
}

// CancelCommand is `muster cancel`.
func CancelCommand(a *cli.App) *cobra.Command {
	var s jobselect.Selection
	var signal string
	var batch, full bool
	c := &cobra.Command{
		Use: "cancel [flags] [JOB…]", Short: "Cancel jobs, or send them a signal",
		Long:    "Cancel jobs or send them a signal. Select jobs by id or with at least one filter (--me, --state, …).",
		Example: "  muster cancel 17 20-25\n  muster cancel --me --state pending\n  muster cancel --signal USR1 17",
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := jobselect.MakeFilter(c.Context(), a, s, args)
			if err != nil {
				return err
			}
			if len(args) == 0 && !s.HasFlagBesidesNodes() && len(filter.Nodes) == 0 {
				return cli.Usagef("cancel needs job ids or a filter (--me, --state …): %s", c.UseLine())
			}
			filter.Active = len(args) == 0
			in := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: filter, BatchOnly: batch, Full: full}
			if signal != "" {
				if in.Signal, err = parseSignal(signal); err != nil {
					return err
				}
			} else if batch || full {
				return cli.Usagef("--batch and --full require --signal")
			}
			return a.WithClient(c.Context(), func(api *client.Client) error { return cancelJobs(c.Context(), a, api, in) })
		},
	}
	s.AddFlags(c.Flags())
	c.Flags().StringVar(&signal, "signal", "", "send this `signal` (name or number) instead of cancelling the job")
	c.Flags().BoolVar(&batch, "batch", false, "with --signal: signal only the batch script")
	c.Flags().BoolVar(&full, "full", false, "with --signal: signal the batch script and all steps")
	return c
}

func cancelJobs(ctx context.Context, a *cli.App, c *client.Client, in *apiv1.CancelJobsRequest) error {
	answer, err := c.Jobs().CancelJobs(ctx, in)
	if err != nil {
		return err
	}
	return a.ReportChange(answer, answer.Refusals, func() {
		verb := "Cancelled"
		if in.Signal != 0 {
			verb = "Signalled"
		}
		for _, id := range answer.JobIds {
			fmt.Fprintf(a.Out, "%s job %d\n", verb, id)
		}
		if len(answer.JobIds)+len(answer.Refusals) == 0 {
			fmt.Fprintln(a.ErrOut, "muster: no job matches")
		}
	})
}

// signals are those that make sense for a job.
var signals = map[string]syscall.Signal{
	"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "ABRT": syscall.SIGABRT, "KILL": syscall.SIGKILL,
	"USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "TERM": syscall.SIGTERM, "CONT": syscall.SIGCONT, "STOP": syscall.SIGSTOP,
	"TSTP": syscall.SIGTSTP, "ALRM": syscall.SIGALRM, "URG": syscall.SIGURG, "PIPE": syscall.SIGPIPE,
}

func parseSignal(text string) (uint32, error) {
	if n, err := strconv.ParseUint(text, 10, 32); err == nil && n >= 1 && n <= 64 {
		return uint32(n), nil
	}
	if s, ok := signals[strings.TrimPrefix(strings.ToUpper(text), "SIG")]; ok {
		return uint32(s), nil
	}
	return 0, cli.Usagef("--signal %q: use a name such as USR1 or TERM, or a number from 1 to 64", text)
}

// HoldCommand is `muster hold`.
func HoldCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "hold JOB…", Short: "Prevent pending jobs from starting", Args: cli.AtLeastOne("job ids"),
		RunE: func(c *cobra.Command, args []string) error { return setHold(c.Context(), a, args, true) },
	}
}

// ReleaseCommand is `muster release`.
func ReleaseCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "release JOB…", Short: "Release held jobs", Args: cli.AtLeastOne("job ids"),
		RunE: func(c *cobra.Command, args []string) error { return setHold(c.Context(), a, args, false) },
	}
}

func setHold(ctx context.Context, a *cli.App, args []string, hold bool) error {
	verb := map[bool]string{true: "Held", false: "Released"}[hold]
	return updateJobs(ctx, a, args, verb, func(c *client.Client, jobs []uint32, elements []*apiv1.ArrayElements) (*apiv1.UpdateJobResponse, error) {
		return c.Jobs().UpdateJob(ctx, &apiv1.UpdateJobRequest{
			RequestId: client.NewRequestID(), JobIds: jobs, Elements: elements, Change: &apiv1.UpdateJobRequest_Hold{Hold: hold},
		})
	})
}

// RequeueCommand is `muster requeue`.
func RequeueCommand(a *cli.App) *cobra.Command {
	var hold bool
	c := &cobra.Command{
		Use: "requeue [JOB…]", Short: "Stop the current attempt of jobs and requeue them",
		Long: "Stop the current attempt of each job and requeue the job. Inside a job, JOB defaults to the current job.",
		RunE: func(c *cobra.Command, args []string) error {
			in := recovery.Find(os.Getenv)
			if len(args) == 0 && in.Job != 0 {
				args = []string{strconv.Itoa(int(in.Job))}
			}
			if err := cli.AtLeastOne("job ids")(c, args); err != nil {
				return err
			}
			return updateJobs(c.Context(), a, args, "Requeued", func(api *client.Client, jobs []uint32, elements []*apiv1.ArrayElements) (*apiv1.UpdateJobResponse, error) {
				if len(elements) > 0 {
					answer, err := api.Jobs().UpdateJob(c.Context(), &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), Elements: elements,
						Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}, RequeueHold: hold})
					if err != nil || len(jobs) == 0 {
						return answer, err
					}
				}
				return recovery.Requeue(c.Context(), api.Jobs(), in, hold, client.NewRequestID, jobs...)
			})
		},
	}
	c.Flags().BoolVar(&hold, "hold", false, "hold the jobs after requeueing them")
	return c
}

// jobChange sends one change of jobs and array elements.
type jobChange func(*client.Client, []uint32, []*apiv1.ArrayElements) (*apiv1.UpdateJobResponse, error)

// updateJobs makes a change of jobs and says of which it was made.
func updateJobs(ctx context.Context, a *cli.App, ids []string, verb string, change jobChange) error {
	jobs, elements, err := jobselect.ParseIDs(ids)
	if err != nil {
		return err
	}
	return a.WithClient(ctx, func(c *client.Client) error {
		answer, err := change(c, jobs, elements)
		if err != nil {
			return err
		}
		return a.ReportChange(answer, answer.Refusals, func() {
			if len(answer.Refusals) >= len(jobs)+len(elements) {
				return
			}
			refused := map[string]bool{}
			for _, r := range answer.Refusals {
				refused[r.Subject] = true
			}
			for _, id := range jobs {
				if !refused[fmt.Sprintf("job %d", id)] {
					fmt.Fprintf(a.Out, "%s job %d\n", verb, id)
				}
			}
			if len(answer.Refusals) == 0 {
				for _, e := range elements {
					fmt.Fprintf(a.Out, "%s job %d_[%s]\n", verb, e.JobId, e.Indexes)
				}
			}
		})
	})
}
