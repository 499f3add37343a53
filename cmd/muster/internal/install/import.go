package install

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmimport"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

// ImportCommand is `muster import`.
func ImportCommand(a *cli.App) *cobra.Command {
	return cli.Group("import", "Take over Slurm's configuration, usage and reservations", "",
		importSlurmCommand(a), importUsageCommand(a), importReservationsCommand(a))
}

func importSlurmCommand(a *cli.App) *cobra.Command {
	var sources slurmimport.Sources
	c := &cobra.Command{
		Use: "slurm SLURM_CONF", Short: "Convert Slurm's configuration into a file for \"muster apply\"", Args: cli.ExactlyOne("the path of slurm.conf"),
		Long: `Convert slurm.conf with its includes, gres.conf, the topology and Slurm's accounts into a cluster file.
The file goes to standard output. Every key that is not carried over exactly is listed on standard error,
with its file, its line and the reason. Those that change who runs, where, or at what price come first,
with that effect. The command needs no cluster and changes nothing.
See docs/operator/migrate-from-slurm.md for the procedure.`,
		Example: "  muster import slurm /etc/slurm/slurm.conf --sacctmgr-dump accounts.cfg --qos qos.txt > cluster.yaml",
		RunE: func(_ *cobra.Command, args []string) error {
			sources.SlurmConf = args[0]
			result, err := slurmimport.Import(sources)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintValue(struct {
					File   string                   `json:"file"`
					Agents []slurmimport.AgentGroup `json:"agents"`
					Notes  []slurmimport.Note       `json:"notes"`
				}{result.YAML(), append([]slurmimport.AgentGroup{}, result.Agents...), result.Notes})
			}
			fmt.Fprint(a.ErrOut, result.Report())
			_, err = fmt.Fprint(a.Out, result.YAML())
			return err
		},
	}
	flags := c.Flags()
	flags.StringVar(&sources.Dump, "sacctmgr-dump", "", "`file` that \"sacctmgr dump CLUSTER file=FILE\" wrote")
	flags.StringVar(&sources.Qos, "qos", "", "`file` with the output of \"sacctmgr -P show qos\"; needed if the dump has no QOS lines")
	flags.StringVar(&sources.GresConf, "gres-conf", "", "`path` of gres.conf (default: beside slurm.conf)")
	flags.StringVar(&sources.TopologyConf, "topology-conf", "", "`path` of topology.conf or topology.yaml (default: beside slurm.conf)")
	return c
}
