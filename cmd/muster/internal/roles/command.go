package roles

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// command is what the subcommands share.
type command struct {
	*cli.App
	job   string
	limit time.Duration
}

// Command is `muster role`.
func Command(a *cli.App) *cobra.Command {
	r := &command{App: a}
	c := cli.Group("role", "Find, wait for, scale and update the roles of a job",
		`A role is a named part of a job, such as a trainer or its rollout servers. Each of its replicas is ready when its probe
(--ready) succeeds. Inside a job, --job defaults to the current job.`,
		r.list(), r.wait(), r.addresses(), r.scale(), r.update())
	c.PersistentFlags().StringVar(&r.job, "job", "", "`id` of the job (default: the current job)")
	return c
}

func (r *command) addLimitFlag(c *cobra.Command) {
	c.Flags().DurationVar(&r.limit, "for", 0, "wait at most this `time`, such as 90s or 2h (default: the role's --ready-timeout)")
}

// withJob calls use with the job that the command is about.
func (r *command) withJob(c *cobra.Command, use func(context.Context, *job) error) error {
	in := recovery.Find(os.Getenv)
	var named []string
	switch {
	case r.limit < 0:
		return cli.Usagef("--for takes a positive time, not %s", r.limit)
	case r.job != "":
		named = []string{r.job}
	case in.Job == 0:
		return cli.Usagef("%s needs --job ID when run outside a job", c.CommandPath())
	}
	return jobselect.WithJob(r.App, c, named, func(ctx context.Context, api *client.Client, id uint32) error {
		return use(ctx, &job{api: api.Jobs(), id: id, attempt: in.AttemptOf(id), limit: r.limit})
	})
}

func (r *command) list() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the roles of a job and their replicas", Args: cli.NoArguments,
		Example: "  muster role list --job 4711",
		RunE: func(c *cobra.Command, _ []string) error {
			return r.withJob(c, func(ctx context.Context, j *job) error {
				answer, err := j.api.GetRoles(ctx, &apiv1.GetRolesRequest{JobId: j.id})
				switch {
				case err != nil:
					return err
				case r.JSON || len(answer.Roles) == 0:
					return r.Report(answer, "Job %d has no roles; declare one with --service or --ready\n", j.id)
				}
				writeRoles(r.App, answer.Roles)
				writeReplicas(r.App, j.id, answer.Roles)
				return nil
			})
		},
	}
}

func (r *command) wait() *cobra.Command {
	c := &cobra.Command{
		Use: "wait NAME…", Short: "Wait until roles are ready", Args: cli.AtLeastOne("the names of roles"),
		Long: `Wait until each role has enough ready replicas: all, or --min-groups. The wait outlasts an outage of the controllers, and the
time for which another job is pending or restarts. It fails with the reason if a role cannot become ready any more, or is not ready
after its job has run for the role's --ready-timeout.`,
		Example: "  muster role wait rollout reward\n  muster role wait judge --job 4711 --for 10m",
		RunE: func(c *cobra.Command, names []string) error {
			return r.withJob(c, func(ctx context.Context, j *job) error {
				waits, ctx := errgroup.WithContext(ctx)
				ready := &apiv1.GetRolesResponse{Roles: make([]*apiv1.RoleStatus, len(names))}
				for i, name := range names {
					waits.Go(func() (err error) {
						ready.Roles[i], err = j.await(ctx, name, judgeReadiness)
						return err
					})
				}
				if err := waits.Wait(); err != nil {
					return err
				}
				return r.Report(ready, "")
			})
		},
	}
	r.addLimitFlag(c)
	return c
}

func (r *command) addresses() *cobra.Command {
	var waits bool
	c := &cobra.Command{
		Use: "addresses NAME", Short: "Print HOST:PORT of each ready replica of a role", Args: cli.ExactlyOne("the name of a role"),
		Long:    "Print HOST:PORT of each ready replica of a role, one per line. If none is ready, say why and exit with 1.",
		Example: "  python train.py --servers $(muster role addresses rollout --wait)",
		RunE: func(c *cobra.Command, args []string) error {
			return r.withJob(c, func(ctx context.Context, j *job) (err error) {
				var role *apiv1.RoleStatus
				if waits || r.limit > 0 {
					role, err = j.await(ctx, args[0], judgeReadiness)
				} else {
					role, _, err = j.read(ctx, &apiv1.GetRolesRequest{Name: args[0]})
				}
				switch {
				case err != nil:
					return err
				case role.Ready == 0:
					return j.failf(role.Name, "has no ready replica: %s", role.Message)
				case r.JSON:
					return r.PrintJSON(role)
				}
				for _, replica := range role.Replicas {
					if replica.Address != "" {
						fmt.Fprintln(r.Out, replica.Address)
					}
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&waits, "wait", false, "first wait until the role is ready, as role wait does")
	r.addLimitFlag(c)
	return c
}
