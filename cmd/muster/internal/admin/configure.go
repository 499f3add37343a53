package admin

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func exportCommand(a *cli.App) *cobra.Command {
	var noVersion bool
	c := &cobra.Command{
		Use: "export", Short: "Print partitions, pools, QOS, accounts and settings as a file for \"muster apply\"", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			cluster, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
			if err != nil {
				return err
			}
			content := clusterfile.Export(cluster)
			if noVersion {
				content.Version = ""
			}
			if a.JSON {
				return a.PrintJSON(content)
			}
			_, err = fmt.Fprint(a.Out, clusterfile.Format(content, true))
			return err
		}),
	}
	c.Flags().BoolVar(&noVersion, "no-version", false, "omit the version, for a file that is kept under version control")
	return c
}

func configurationCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "configuration", Short: "Print the configuration as JSON, in the format that \"configure\" reads", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, api *client.Client, _ []string) error {
			cluster, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
			if err != nil {
				return err
			}
			cluster.Configuration.Version = clusterconfig.FormatRevision(cluster.ConfigurationRevision)
			return a.PrintJSON(cluster.Configuration)
		}),
	}
}

func configureCommand(a *cli.App) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "configure FILE", Short: "Replace the configuration", Args: cli.ExactlyOne("a file"),
		Long: `Replace the cluster configuration with the JSON in FILE, in the format that "muster cluster configuration" prints.
The change takes effect immediately and never terminates running jobs. A file with a version is refused if the
configuration has changed since. "muster apply" shows the differences first, and also covers accounts and QOS.
Node pools stay as they are if the file has none.`,
		RunE: func(c *cobra.Command, args []string) error {
			return replaceConfiguration(c.Context(), a, args[0], force)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "ignore the file's version")
	return c
}

func replaceConfiguration(ctx context.Context, a *cli.App, path string, force bool) error {
	file, err := clusterfile.Load(path, a.In)
	if err != nil {
		return err
	}
	configuration, err := file.WholeConfiguration()
	if err != nil {
		return err
	}
	return a.WithClient(ctx, func(api *client.Client) error { return sendConfiguration(ctx, a, api, file, configuration, force) })
}

func sendConfiguration(ctx context.Context, a *cli.App, api *client.Client, file *clusterfile.File, configuration *apiv1.Configuration, force bool) error {
	request := &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}
	if file.Version != nil && !force {
		cluster, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
		if err != nil {
			return err
		}
		if request.Expected, err = file.ExpectedRevision(cluster); err != nil {
			return err
		}
	}
	answer, err := api.Cluster().Configure(ctx, request)
	if err != nil {
		return file.LocateError(err)
	}
	if a.JSON {
		return a.PrintJSON(answer)
	}
	fmt.Fprintf(a.Out, "Configuration applied at revision %s\n", clusterconfig.FormatRevision(answer.Revision))
	a.PrintWarnings(answer.Warnings)
	return nil
}
