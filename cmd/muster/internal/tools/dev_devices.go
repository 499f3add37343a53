package tools

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

func devBreak(a *cli.App, dir *string) *cobra.Command {
	var link, gpu int
	c := &cobra.Command{
		Use: "break NODE {--link N | --gpu N}", Short: "Take a declared link down, or let a declared GPU fail", Args: cli.ExactlyOne("a node name"),
		Long: `Take a link of "muster dev up --links" down, or give a GPU the error XID 79, which ends its jobs. The agent notices within
10 s. Tasks use neither device, so to see a crash traced to a link, break the link and kill a task.`,
	}
	c.RunE = withCluster(dir, func(_ context.Context, cluster *dev.Cluster, args []string) error {
		what, number, breakIt := "link", link, cluster.BreakLink
		if c.Flags().Changed("gpu") {
			what, number, breakIt = "GPU", gpu, cluster.BreakGPU
		}
		if c.Flags().Changed("gpu") == c.Flags().Changed("link") {
			return cli.Usagef("dev break needs either --link or --gpu")
		}
		if err := breakIt(args[0], number); err != nil || a.JSON {
			return err
		}
		_, err := fmt.Fprintf(a.Out, "broke %s %d of %s\n", what, number, args[0])
		return err
	})
	c.Flags().IntVar(&link, "link", 0, "`number` of the link, from 0")
	c.Flags().IntVar(&gpu, "gpu", 0, "`number` of the GPU, from 0")
	return c
}

func devMend(a *cli.App, dir *string) *cobra.Command {
	return &cobra.Command{
		Use: "mend NODE", Short: "Repair a node's broken links and GPUs", Args: cli.ExactlyOne("a node name"),
		RunE: withCluster(dir, func(_ context.Context, cluster *dev.Cluster, args []string) error {
			if err := cluster.Mend(args[0]); err != nil || a.JSON {
				return err
			}
			_, err := fmt.Fprintln(a.Out, "mended", args[0])
			return err
		}),
	}
}
