package install

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmlinks"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

const linksHelp = `Create sbatch, srun, squeue and the other Slurm-named commands in DIR, as symbolic links to muster-slurm.
DIR defaults to the directory of this program. The command is safe to repeat.

If DIR has other programs with these names, such as Slurm's, nothing is changed unless you give --force.`

// LinksCommand is `muster links`.
func LinksCommand(a *cli.App) *cobra.Command {
	var force, remove, list bool
	c := &cobra.Command{
		Use: "links [DIR]", Short: "Create the Slurm-named commands (sbatch, srun, ...)", Long: linksHelp,
		Example:           "  muster links\n  muster links ~/bin",
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return cli.Usagef("muster links takes one directory, but got %d arguments", len(args))
			}
			if force && remove {
				return cli.Usagef("--force cannot be combined with --remove, which never removes other programs")
			}
			if list {
				_, err := fmt.Fprintln(a.Out, strings.Join(slurmlinks.Names, "\n"))
				return err
			}
			self, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find this program's directory: %w", err)
			}
			binDir := filepath.Dir(self)
			dir := binDir
			if len(args) == 1 {
				dir = args[0]
			}
			if remove {
				return slurmlinks.Remove(dir)
			}
			return createLinks(a, dir, binDir, force)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "replace other programs that have these names")
	c.Flags().BoolVar(&remove, "remove", false, "remove the links instead")
	c.Flags().BoolVar(&list, "list", false, "print the commands' names and change nothing")
	return c
}

func createLinks(a *cli.App, dir, binDir string, force bool) error {
	err := slurmlinks.Create(dir, binDir, force)
	switch {
	case errors.Is(err, slurmlinks.ErrOccupied):
		return fmt.Errorf("%w; choose another directory, or replace them with --force", err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; run as root, or choose another directory", err)
	case err != nil:
		return err
	}
	if a.JSON {
		return a.PrintValue(struct {
			Directory string   `json:"directory"`
			Commands  []string `json:"commands"`
		}{dir, slurmlinks.Names})
	}
	fmt.Fprintf(a.Out, "Linked %d commands in %s\n", len(slurmlinks.Names), dir)
	if found, err := exec.LookPath("sbatch"); err == nil && !isMusterSlurm(found) {
		fmt.Fprintf(a.ErrOut, "muster: note: your PATH finds %s, which is not Muster's; put %s first to use Muster\n", found, dir)
	}
	return nil
}

func isMusterSlurm(path string) bool {
	target, err := filepath.EvalSymlinks(path)
	return err == nil && filepath.Base(target) == slurmlinks.Program
}
