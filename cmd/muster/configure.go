package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func (a *app) exportCommand() *cobra.Command {
	var noVersion bool
	c := &cobra.Command{
		Use: "export", Short: "Print partitions, pools, QOS, accounts and settings as a file for \"muster apply\"", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			api, err := a.open(c.Context())
			if err != nil {
				return err
			}
			defer api.Close()
			cluster, err := clusterfile.Fetch(c.Context(), api.Configuration())
			if err != nil {
				return err
			}
			content := clusterfile.Export(cluster)
			if noVersion {
				content.Version = ""
			}
			if a.json {
				return a.printJSON(content)
			}
			_, err = fmt.Fprint(a.out, clusterfile.Format(content, true))
			return err
		},
	}
	c.Flags().BoolVar(&noVersion, "no-version", false, "omit the version, for a file that is kept under version control")
	return c
}

// fetchConfiguration also works with controllers that have no ConfigurationService; then the answer has no revision.
func fetchConfiguration(ctx context.Context, api *client.Client) (*apiv1.GetConfigurationResponse, error) {
	cluster, err := clusterfile.Fetch(ctx, api.Configuration())
	if !errors.Is(err, clusterfile.ErrOldController) {
		return cluster, err
	}
	answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	return &apiv1.GetConfigurationResponse{Configuration: answer.GetConfiguration()}, err
}

func (a *app) configurationCommand() *cobra.Command {
	return &cobra.Command{
		Use: "configuration", Short: "Print the configuration as JSON, in the format that \"configure\" reads", Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			api, err := a.open(c.Context())
			if err != nil {
				return err
			}
			defer api.Close()
			cluster, err := fetchConfiguration(c.Context(), api)
			if err != nil {
				return err
			}
			if cluster.ConfigurationRevision != nil {
				cluster.Configuration.Version = fsm.FormatRevision(cluster.ConfigurationRevision)
			}
			return a.printJSON(cluster.Configuration)
		},
	}
}

func (a *app) configureCommand() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "configure FILE", Short: "Replace the configuration", Args: exactlyOne("a file"),
		Long: `Replace the cluster configuration with the JSON in FILE, in the format that "muster cluster configuration" prints.
The change takes effect immediately and never terminates running jobs. A file with a version is refused if the
configuration has changed since. "muster apply" shows the differences first, and also covers accounts and QOS.
Node pools stay as they are if the file has none.`,
		RunE: func(c *cobra.Command, args []string) error { return a.configure(c.Context(), args[0], force) },
	}
	c.Flags().BoolVar(&force, "force", false, "ignore the file's version")
	return c
}

func (a *app) configure(ctx context.Context, path string, force bool) error {
	file, err := clusterfile.Load(path, a.in)
	if err != nil {
		return err
	}
	configuration, err := file.WholeConfiguration()
	if err != nil {
		return err
	}
	api, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	request := &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}
	if file.Version != nil && !force {
		cluster, err := fetchConfiguration(ctx, api)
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
	if a.json {
		return a.printJSON(answer)
	}
	fmt.Fprintf(a.out, "Configuration applied at revision %s\n", fsm.FormatRevision(answer.Revision))
	a.printWarnings(answer.Warnings)
	return nil
}
