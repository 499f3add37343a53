package main

import (
	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/tools/demo"
)

func (a *app) demoCommand() *cobra.Command {
	o := demo.Options{}
	c := &cobra.Command{
		Use: "demo", Short: "Demonstrate a training job that survives controller and node failures", Args: noArguments,
		Long: `Start a cluster of 3 controllers and 5 nodes and submit a training job with sbatch. While the job runs, kill the leader twice
and an agent once, which the job does not notice. Then kill one of its nodes: the job resumes from its newest checkpoint on a replacement.
Takes under two minutes, cleans up afterwards, and fails if a check fails.`,
		RunE: func(c *cobra.Command, _ []string) error {
			o.Out, o.Colour = a.out, a.colour
			if dir := c.Flags().Lookup("dir"); dir != nil && dir.Changed {
				o.Dir = dir.Value.String()
			}
			return demo.Run(c.Context(), o)
		},
	}
	c.Flags().StringVar(&o.Script, "script", "", "batch `script` (default: examples/train/train.sbatch of the repository)")
	c.Flags().StringVar(&o.Bin, "bin", "", "`directory` of the Muster binaries (default: the directory of this program)")
	return c
}
