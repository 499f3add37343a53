package jobs

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// acceptSiteOptions lets a command take the options that the cluster declares. Only an unknown flag costs a call.
func (r *request) acceptSiteOptions(a *cli.App, c *cobra.Command) {
	c.Long += "\nYour site's own options work too; sbatch --help lists them."
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		c.SetFlagErrorFunc(nil) // The parent's function reports this error, or that of the second pass.
		unknown, isUnknown := errors.AsType[*pflag.NotExistError](err)
		if !isUnknown || unknown.GetSpecifiedShortnames() != "" {
			return c.FlagErrorFunc()(c, err)
		}
		if failure := r.addSiteFlags(c.Context(), a, c.Flags()); failure != nil {
			return fmt.Errorf("%w (the site's own options could not be read: %v)", c.FlagErrorFunc()(c, err), failure)
		}
		r.Set = option.Set{} // Some options add up when they are repeated.
		return cli.ErrFlagsAdded
	})
}

func (r *request) addSiteFlags(ctx context.Context, a *cli.App, flags *pflag.FlagSet) error {
	return a.WithClient(ctx, func(api *client.Client) error {
		cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		for _, f := range submit.SiteFlags(cluster.GetConfiguration().GetSettings().GetJobOptions(), &r.Set) {
			if flags.Lookup(f.Name) == nil {
				addFlag(flags, f)
			}
		}
		return nil
	})
}
