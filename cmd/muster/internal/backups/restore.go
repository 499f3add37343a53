package backups

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/hosts"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/rpc/client"
)

const backupRestoreHelp = `Make this host the only controller of the cluster in a backup. Use it when every controller is lost.

A directory or S3 prefix stands for its newest backup. The host needs only Muster's programs and the recovery key. The command
verifies the backup, and refuses while a controller of the cluster runs. It then installs the CA and the state, starts the daemons
and prints the join commands. The old controllers are refused for good, so do not use it for a drill: "verify" loads a backup too.

Running jobs are adopted. No job starts until every node has reported or is fenced. See docs/operator/recovery.md.`

const clusterRecoverHelp = `Rebuild the cluster from this controller alone, after a majority of the controllers is lost for good.

The command refuses while a quorum is reachable, or if a reachable controller is further ahead. It shows what may be lost and asks
before it changes anything. The old files are kept. The other controllers are refused for good, and must join again.

On a host that "muster init" or "muster join" set up, it stops and starts the controller. For a controller that is started with
flags, stop it, give --dir, and start it again. See docs/operator/recovery.md.`

const jobIDsAboveUsage = "continue job ids above this `id`, if that is more than the usual jump"

func backupRestoreCommand(a *cli.App) *cobra.Command {
	var o hostsetup.RestoreOptions
	c := &cobra.Command{
		Use: "restore FILE|DIRECTORY|s3://BUCKET/PREFIX", Short: "Restore a cluster whose controllers are all lost", Long: backupRestoreHelp,
		Args: cli.ExactlyOne("a backup"), Example: "  muster backup restore s3://backups/muster --key-file recovery.key",
	}
	keySource, s3, flags := addKeyFlag(c), addS3Flags(c), c.Flags()
	o.Settings.AddFlags(flags)
	clusterID := flags.String("cluster-id", "", "refuse a backup of any cluster but the one with this `id`")
	caKey := flags.String("ca-key", "", "PEM `file` with the CA's key, for a backup that lacks it")
	yes := flags.BoolP("yes", "y", false, "do not ask before replacing this host's state or raising the feature level")
	flags.BoolVar(&o.RunJobs, "run-jobs", false, "make this host a compute node too (default: if the backup has a node of its name)")
	flags.Uint32Var(&o.JobIDsAbove, "job-ids-above", 0, jobIDsAboveUsage)
	c.RunE = func(c *cobra.Command, args []string) error {
		key, err := readRecoveryKey(a, keySource)
		if err != nil {
			return err
		}
		if *caKey != "" {
			if o.CAKeyPEM, err = smallfile.Read(*caKey, smallfile.MaxCredentialBytes); err != nil {
				return fmt.Errorf("--ca-key: %w", err)
			}
		}
		host, err := hostctl.Open()
		if err != nil {
			return err
		}
		if o.Backup, o.Location, err = loadBackup(c.Context(), args[0], *s3, key, *clusterID); err != nil {
			return err
		}
		o.CopyHistory = func(w io.Writer) error { return copyHistory(c.Context(), w, o.Location, *s3, key, o.Backup.Manifest) }
		o.Confirm, o.Progress, o.Finish = newConfirmation(c.Context(), a, *yes), a.ProgressWriter(), finishRecovery(a)
		outcome, err := hostsetup.Restore(c.Context(), host, o)
		return printRecoveryOutcome(a, outcome, err)
	}
	return c
}

// loadBackup returns a verified backup and where it was found.
func loadBackup(ctx context.Context, place string, s3 store.S3Options, key *backup.RecoveryKey, clusterID string) (*backup.Contents, string, error) {
	content, location, err := store.OpenBackup(ctx, place, s3)
	if err != nil {
		return nil, "", err
	}
	defer content.Close()
	defer context.AfterFunc(ctx, func() { content.Close() })()
	contents, err := backup.Load(content, key, backup.LoadOptions{ClusterID: clusterID})
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w", location, err)
	}
	return contents, location, nil
}

// copyHistory reads a backup a second time, so that nothing is written before all checks have passed.
func copyHistory(ctx context.Context, w io.Writer, location string, s3 store.S3Options, key *backup.RecoveryKey, loaded backup.Manifest) error {
	content, _, err := store.OpenBackup(ctx, location, s3)
	if err != nil {
		return err
	}
	defer content.Close()
	defer context.AfterFunc(ctx, func() { content.Close() })()
	return backup.CopyHistory(w, content, key, loaded)
}

// RecoverCommand is `muster cluster recover`.
func RecoverCommand(a *cli.App) *cobra.Command {
	var r disaster.Recovery
	c := &cobra.Command{Use: "recover", Short: "Rebuild the cluster from its one surviving controller", Long: clusterRecoverHelp, Args: cli.NoArguments}
	c.Flags().StringVar(&r.Dir, "dir", "", "data `directory` of a stopped controller that is started with flags")
	c.Flags().Uint32Var(&r.JobIDsAbove, "job-ids-above", 0, jobIDsAboveUsage)
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = func(c *cobra.Command, _ []string) error {
		r.Confirm, r.Progress = newConfirmation(c.Context(), a, *yes), a.ProgressWriter()
		if r.Dir != "" {
			outcome, err := recoverDirectory(c.Context(), r)
			return printRecoveryOutcome(a, outcome, err)
		}
		host, err := hostctl.Open()
		if err != nil {
			return err
		}
		outcome, err := hostsetup.Recover(c.Context(), host, r, finishRecovery(a))
		return printRecoveryOutcome(a, outcome, err)
	}
	return c
}

func recoverDirectory(ctx context.Context, r disaster.Recovery) (*disaster.Outcome, error) {
	outcome, _, err := disaster.Recover(ctx, r)
	switch {
	case errors.Is(err, disaster.ErrAlone): // an earlier run may have been interrupted
		fmt.Fprintln(r.Progress, "This controller is the cluster's only voter, so there is nothing to recover.")
	case err != nil:
		return nil, err
	default:
		outcome.Write(r.Progress)
	}
	fmt.Fprintln(r.Progress, "Start the controller with its usual flags, and see `muster cluster status`. Then add two controllers:")
	fmt.Fprintln(r.Progress, "start new ones with --join, or old ones with `muster-controller rejoin` and --join.")
	return outcome, nil
}

// finishRecovery returns the last step, which prints the join commands. With --json, `muster join-token create` gives them.
func finishRecovery(a *cli.App) func(context.Context, *client.Client) error {
	return func(ctx context.Context, api *client.Client) error {
		if a.JSON {
			return nil
		}
		fmt.Fprintln(a.Out)
		return hosts.PrintJoinCommands(ctx, a, api)
	}
}

func printRecoveryOutcome(a *cli.App, outcome *disaster.Outcome, err error) error {
	if err != nil || !a.JSON {
		return err
	}
	return a.PrintValue(outcome)
}

// newConfirmation returns a function that asks whether to go on, unless yes is set.
func newConfirmation(ctx context.Context, a *cli.App, yes bool) func() error {
	return func() error {
		if yes {
			return nil
		}
		return a.Confirm(ctx, "This cannot be undone. Continue?")
	}
}
