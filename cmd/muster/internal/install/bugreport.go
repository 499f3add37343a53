package install

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/personal"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

// BugReportCommand is `muster bug-report`.
func BugReportCommand(a *cli.App) *cobra.Command {
	var path string
	c := &cobra.Command{
		Use: "bug-report [DIR]", Short: "Pack the versions, logs and checks of muster start into one file",
		Long: `Write an archive with the versions of Muster and Slurm, and with the logs and start checks of the last three allocations of the
run directory DIR. It needs no running cluster, and sends nothing. Keys, tokens, scripts, jobs' output and the values of their
variables are left out; node names, addresses and paths are not.`,
		Example: "  muster bug-report train.muster",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return cli.Usagef("bug-report takes one run directory")
			}
			dir := cmp.Or(append(args, os.Getenv(personal.DirVariable))...)
			path = cmp.Or(path, time.Now().Format("muster-report-20060102T150405.tar.gz"))
			file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			if err != nil {
				return fmt.Errorf("%w; name another with --file", err)
			}
			if err := errors.Join(personal.WriteBugReport(c.Context(), file, dir), file.Close()); err != nil {
				return errors.Join(err, os.Remove(path))
			}
			if dir == "" {
				fmt.Fprintln(c.ErrOrStderr(), "The report has only versions. Name a run directory to add its logs.")
			}
			if a.JSON {
				return a.PrintValue(struct {
					File string `json:"file"`
				}{path})
			}
			fmt.Fprintln(a.Out, path)
			return nil
		},
	}
	c.Flags().StringVar(&path, "file", "", "`path` of the new archive (default: muster-report-TIME.tar.gz)")
	return c
}
