package install

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scontrol"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmimport"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// usagePerCall keeps a request well within a log entry.
const usagePerCall = 1000

func importUsageCommand(a *cli.App) *cobra.Command {
	var scale float64
	c := &cobra.Command{
		Use: "usage FILE", Short: "Set the users' fair-share usage to that in the output of \"sshare -a -P\"", Args: cli.ExactlyOne("a file"),
		Long:    `Replace the fair-share usage of each user and account in FILE. The accounts must exist. The command is safe to repeat.`,
		Example: "  muster import usage usage.txt",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			if scale == 0 {
				var err error
				if scale, err = defaultScale(ctx, api); err != nil {
					return err
				}
			}
			if !(scale > 0) {
				return cli.Usagef("--scale must be above 0")
			}
			text, err := textfile.ReadFile(args[0])
			if err != nil {
				return err
			}
			all, err := slurmimport.ReadUsage(text, scale)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			for some := range slices.Chunk(all, usagePerCall) {
				if _, err := api.Accounts().ChangeAccounts(ctx, &apiv1.ChangeAccountsRequest{RequestId: client.NewRequestID(), SetUsage: some}); err != nil {
					return err
				}
			}
			_, err = fmt.Fprintf(a.ProgressWriter(), "Set the usage of %d associations\n", len(all))
			return err
		}),
	}
	c.Flags().Float64Var(&scale, "scale", 0, "`price` of one unit of Slurm's RawUsage, in thousandths (default: 1000, on a cluster with prices of its own)")
	return c
}

// defaultScale fits the prices that "muster import slurm" writes. With Muster's default prices, the scale depends on what Slurm billed.
func defaultScale(ctx context.Context, api *client.Client) (float64, error) {
	answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return 0, err
	}
	if answer.GetConfiguration().GetSettings().GetPriority().GetBilling() == nil {
		return 0, cli.Usagef(`the cluster has no prices of its own; apply the file of "muster import slurm" first, ` +
			"or give --scale: 50 if Slurm bills 1 for a CPU-second, 1000 if for a GPU-second")
	}
	return slurmimport.SlurmUnit, nil
}

func importReservationsCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "reservations FILE", Short: "Create the reservations in the output of \"scontrol show reservation\"", Args: cli.ExactlyOne("a file"),
		Long: `Create each reservation as "scontrol create reservation" does. One that is refused is reported, and the others are still created.
Times are read in this host's time zone.`,
		RunE: a.Connected(func(_ context.Context, api *client.Client, args []string) error {
			text, err := textfile.ReadFile(args[0])
			if err != nil {
				return err
			}
			all, err := slurmimport.ReadReservations(text)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			refused := 0
			for _, words := range all {
				dial := func(context.Context, bool) (session.Cluster, error) { return api, nil }
				if session.Run(scontrol.Run, "scontrol", append([]string{"create", "reservation"}, words...), dial) != 0 {
					refused++
					fmt.Fprintf(a.ErrOut, "muster: not created: %q\n", words)
				}
			}
			if refused > 0 {
				return fmt.Errorf("%d of %d reservations were not created", refused, len(all))
			}
			return nil
		}),
	}
}
