package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/backups"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// ClusterCommand is `muster cluster`.
func ClusterCommand(a *cli.App) *cobra.Command {
	showStatus := a.Connected(func(ctx context.Context, api *client.Client, _ []string) error { return clusterStatus(ctx, a, api) })
	c := &cobra.Command{Use: "cluster", Short: "Show and manage the control plane", Args: cli.NoArguments, RunE: showStatus}
	status := &cobra.Command{
		Use: "status", Short: "Show what needs a person, the controllers, the feature level and job counts", Args: cli.NoArguments, RunE: showStatus,
	}
	c.AddCommand(status, membersCommand(a), transferCommand(a), configureCommand(a), configurationCommand(a), exportCommand(a), levelCommand(a))
	c.AddCommand(upgradeCommand(a), backups.RecoverCommand(a), heldCommand(a))
	return c
}

func clusterStatus(ctx context.Context, a *cli.App, c *client.Client) error {
	answer, err := c.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{WithAttention: true})
	if errdetail.Reason(err) == rpc.ReasonNoQuorum {
		old, again := c.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{WithAttention: true,
			Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}})
		if again == nil {
			fmt.Fprintln(a.ErrOut, "muster: "+errdetail.AsOf(old.Info, err))
			answer, err = old, nil
		}
	}
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	f := &cli.Fields{}
	f.Add("Cluster", "%s", answer.Configuration.GetClusterName())
	f.Add("Term", "%d", answer.Term)
	f.Add("Level", "%d", answer.Level)
	f.Add("Revision", "%s", clusterconfig.FormatRevision(answer.Info.GetRevision()))
	f.Add("Digest", "%s", answer.Digest)
	var counts []string
	for state, n := range answer.JobsByState {
		if n > 0 {
			counts = append(counts, fmt.Sprintf("%s %d", strings.TrimPrefix(state, "JOB_STATE_"), n))
		}
	}
	slices.Sort(counts)
	f.Add("Jobs", "%s", strings.Join(counts, ", "))
	f.Add("Per user", "%s", describeUserLimits(answer.UserLimits))
	if s := answer.Scheduler; s != nil {
		f.Add("Scheduler", "%d passes; the last took %d µs for %d jobs; %d jobs placed by this leader", s.Passes, s.LastPassUs, s.LastConsidered, s.Placed)
	}
	if list, err := c.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}}); err == nil {
		if text := fragments(answer.Configuration, list.Nodes); text != "" {
			f.Add("Free", "%s", text)
		}
	}
	addAttention(f, answer)
	f.Write(a.Out)
	fmt.Fprintln(a.Out)
	printMembers(a, answer.Members)
	return nil
}

func printMembers(a *cli.App, members []*apiv1.Member) {
	t := cli.Table{
		Header: []string{"CONTROLLER", "ROLE", "API", "RAFT", "APPLIED", "LEVEL", "VERSION", "ID", "TROUBLE"},
		Right:  map[int]bool{4: true, 5: true},
	}
	for _, m := range members {
		troubles := m.Troubles
		if m.Quarantine != "" {
			troubles = append(troubles, m.Quarantine)
		}
		t.Add(m.Name, controllerRole(m.Leader, m.Voter), m.ApiAddress, m.RaftAddress, strconv.FormatUint(m.AppliedIndex, 10), strconv.Itoa(int(m.SupportedLevel)),
			m.Version, m.Id, strings.Join(troubles, "; "))
	}
	t.Write(a.Out, a.Colour)
}

func controllerRole(leader, voter bool) string {
	switch {
	case leader:
		return "leader"
	case voter:
		return "voter"
	}
	return "learner"
}

func membersCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "members", Short: "List, add, promote and remove controllers, or transfer leadership", Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			return changeMember(c.Context(), a, func([]*apiv1.Member) (*apiv1.ChangeMemberRequest, error) { return nil, nil })
		},
	}
	var id, raft, api string
	add := &cobra.Command{
		Use: "add NAME --id ID --raft HOST:PORT --api HOST:PORT", Short: "Add a controller as a learner (non-voting member)", Args: cli.ExactlyOne("a name"),
		Long: "Add a controller as a learner, which does not vote until it is promoted. A controller started with --join adds itself.",
		RunE: func(c *cobra.Command, args []string) error {
			if id == "" || raft == "" || api == "" {
				return cli.Usagef("members add needs --id (the file \"id\" in the controller's directory), --raft and --api")
			}
			return changeMember(c.Context(), a, func([]*apiv1.Member) (*apiv1.ChangeMemberRequest, error) {
				return &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_AddLearner{
					AddLearner: &apiv1.Member{Id: id, Name: args[0], RaftAddress: raft, ApiAddress: api},
				}}, nil
			})
		},
	}
	add.Flags().StringVar(&id, "id", "", "member `id` of the controller (the file \"id\" in its directory)")
	add.Flags().StringVar(&raft, "raft", "", "Raft `address` of the controller, HOST:PORT")
	add.Flags().StringVar(&api, "api", "", "API `address` of the controller, HOST:PORT")
	one := func(use, short string, change func(id string) *apiv1.ChangeMemberRequest) *cobra.Command {
		return &cobra.Command{
			Use: use + " NAME|ID", Short: short, Args: cli.ExactlyOne("a controller's name or id"),
			RunE: func(c *cobra.Command, args []string) error {
				return changeMember(c.Context(), a, func(members []*apiv1.Member) (*apiv1.ChangeMemberRequest, error) {
					m, err := member(members, args[0])
					if err != nil {
						return nil, err
					}
					return change(m.Id), nil
				})
			},
		}
	}
	c.AddCommand(add,
		one("promote", "Promote a learner to a voting member", func(id string) *apiv1.ChangeMemberRequest {
			return &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Promote{Promote: id}}
		}),
		one("remove", "Remove a controller", func(id string) *apiv1.ChangeMemberRequest {
			return &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Remove{Remove: id}}
		}), transferCommand(a))
	return c
}

// transferCommand is there twice: as a change of members, and where one looks for it in a hurry.
func transferCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "transfer [NAME|ID]", Short: "Transfer leadership to another controller", Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return changeMember(c.Context(), a, func(members []*apiv1.Member) (*apiv1.ChangeMemberRequest, error) {
				to := "-"
				if len(args) == 1 && args[0] != "-" {
					m, err := member(members, args[0])
					if err != nil {
						return nil, err
					}
					to = m.Id
				}
				return &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Transfer{Transfer: to}}, nil
			})
		},
	}
}

// member finds a controller by name or id.
func member(members []*apiv1.Member, name string) (*apiv1.Member, error) {
	var found []*apiv1.Member
	var names []string
	for _, m := range members {
		if m.Id == name {
			return m, nil
		}
		if m.Name == name {
			found = append(found, m)
		}
		names = append(names, m.Name+" ("+m.Id+")")
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return nil, fmt.Errorf("there is no controller %q: this cluster has %s", name, strings.Join(names, ", "))
	}
	return nil, fmt.Errorf("%d controllers are named %q: select one by id: %s", len(found), name, strings.Join(names, ", "))
}

// changeMember looks up the members, makes a change if there is one, and prints the members after it.
func changeMember(ctx context.Context, a *cli.App, decide func([]*apiv1.Member) (*apiv1.ChangeMemberRequest, error)) error {
	return a.WithClient(ctx, func(c *client.Client) error {
		before, err := c.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		answer := &apiv1.ChangeMemberResponse{Members: before.Members}
		change, err := decide(before.Members)
		if err != nil {
			return err
		}
		if change != nil {
			if answer, err = c.Cluster().ChangeMember(ctx, change); err != nil {
				return err
			}
		}
		if a.JSON {
			return a.PrintJSON(answer)
		}
		printMembers(a, answer.Members)
		a.PrintWarnings(answer.Warnings)
		return nil
	})
}

func levelCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "level", Short: "Show or raise the feature level", Args: cli.NoArguments,
		Long: "Show the current feature level and the highest level that all controllers support.\n" +
			"The level changes only through \"muster cluster level raise\" and cannot be lowered.",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
			if err != nil {
				return err
			}
			common := commonLevel(answer.Members)
			if a.JSON {
				return a.PrintValue(map[string]uint32{"level": answer.Level, "supportedByAll": common})
			}
			fmt.Fprintf(a.Out, "level %d; all controllers support %d\n", answer.Level, common)
			return nil
		}),
	}
	var dryRun bool
	raise := &cobra.Command{
		Use: "raise [LEVEL]", Short: "Raise the feature level (default: the highest that all controllers support)", Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return changeMember(c.Context(), a, func(members []*apiv1.Member) (*apiv1.ChangeMemberRequest, error) {
				to := commonLevel(members)
				if len(args) == 0 {
					warnOfOlderControllers(a.ErrOut, members)
				}
				if len(args) == 1 {
					n, err := strconv.ParseUint(args[0], 10, 32)
					if err != nil {
						return nil, cli.Usagef("invalid feature level %q: use a number", args[0])
					}
					to = uint32(n)
				}
				return &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_RaiseLevel{RaiseLevel: to}, DryRun: dryRun}, nil
			})
		},
	}
	raise.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing; only check")
	c.AddCommand(raise)
	return c
}

// warnOfOlderControllers names the controllers that keep the level from rising as far as the others could.
func warnOfOlderControllers(to io.Writer, members []*apiv1.Member) {
	var highest uint32
	for _, m := range members {
		highest = max(highest, m.SupportedLevel)
	}
	for _, m := range members {
		if m.SupportedLevel < highest {
			fmt.Fprintf(to, "muster: controller %s supports only level %d; upgrade it to reach level %d\n", m.Name, m.SupportedLevel, highest)
		}
	}
}

func commonLevel(members []*apiv1.Member) uint32 {
	if len(members) == 0 {
		return 0
	}
	return slices.MinFunc(members, func(a, b *apiv1.Member) int { return cmp.Compare(a.SupportedLevel, b.SupportedLevel) }).SupportedLevel
}

// describeUserLimits lists the per-user limits that are in force; "" if there is none.
func describeUserLimits(limits *apiv1.UserLimits) string {
	var parts []string
	add := func(limit uint32, unit string) {
		if limit > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", limit, unit))
		}
	}
	add(limits.GetMaxActiveJobs(), "active jobs")
	add(limits.GetMaxStoredMb(), "MiB stored")
	add(limits.GetCallsPerS(), "calls per second")
	return strings.Join(parts, ", ")
}
