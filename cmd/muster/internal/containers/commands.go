package containers

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/containers/inventory"
	"github.com/muster-hpc/muster/rpc/client"
)

// Command is `muster containers`.
func Command(a *cli.App) *cobra.Command {
	return cli.Group("containers", "List and remove your named containers on a node",
		`List and remove the containers that you have named with --container-name. They are kept on each node, so run these commands
in a job: srun -w NODE muster containers list.`, listCommand(a), removeCommand())
}

func listCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List your named containers on this node", Args: cli.NoArguments,
		Example: "  srun -w n1 muster containers list",
		RunE: func(*cobra.Command, []string) error {
			found, err := inventory.List(os.Getenv(client.SocketVariable))
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintValue(found)
			}
			table := cli.Table{Header: []string{"NODE", "NAME", "SCOPE", "STATE", "LAST USED", "IMAGE"}}
			for _, c := range found {
				state := "idle"
				if c.Running {
					state = "running"
				}
				table.Add(c.Node, c.Name, c.Scope, state, c.LastUsed.Format(time.DateTime), c.Image)
			}
			table.Write(a.Out, a.Colour)
			return nil
		},
	}
}

func removeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME...", Short: "Remove named containers from this node, with their changes", Args: cli.AtLeastOne("a container's name"),
		Example: "  srun --ntasks-per-node=1 muster containers remove train",
		RunE: func(_ *cobra.Command, names []string) error {
			found, err := inventory.List(os.Getenv(client.SocketVariable))
			if err != nil {
				return err
			}
			for _, name := range names {
				if !slices.ContainsFunc(found, func(c inventory.Container) bool { return c.Name == name }) {
					err = errors.Join(err, fmt.Errorf("you have no container %s on %s; `muster containers list` shows the names", name, inventory.NodeName()))
				}
			}
			for _, c := range found {
				if slices.Contains(names, c.Name) {
					err = errors.Join(err, c.Remove())
				}
			}
			return err
		},
	}
}
