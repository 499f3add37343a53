package backups

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const backupHelp = `Create, check and restore backups of the cluster's state and CA.

Backups are encrypted with the recovery key that "muster init" printed. Once the cluster has that key, its controllers
write backups on a schedule. Without a subcommand, the schedule and the last backups are shown.`

const backupCreateHelp = `Write a backup of the running cluster to a file, a directory or S3. Admins only.

In a directory or under s3://BUCKET/PREFIX the backup gets a name with the cluster and the time. An S3 location that ends
with .mbak names the object itself. An existing backup is replaced; any other file is not. Retention never deletes these backups.

The backup is encrypted with the cluster's recovery key. If the cluster stores none, give one with --key-file.`

// Command is `muster backup`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "backup", Short: "Create, check and restore backups", Long: backupHelp, Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error { return showBackupSchedule(c.Context(), a) },
	}
	c.AddCommand(backupCreateCommand(a), backupListCommand(a), backupVerifyCommand(a), backupRestoreCommand(a))
	c.AddCommand(backupScheduleCommand(a), backupKeyCommand(a))
	return c
}

// addS3Flags adds the flags that say how to reach an S3 server. No flag takes a secret.
func addS3Flags(c *cobra.Command) *store.S3Options {
	options := &store.S3Options{}
	flags := c.Flags()
	flags.StringVar(&options.Endpoint, "s3-endpoint", "", "`URL` of the S3 server (default: $AWS_ENDPOINT_URL, then Amazon S3)")
	flags.StringVar(&options.Region, "s3-region", "", "`region` of the bucket (default: $AWS_REGION, then ask the server)")
	flags.StringVar(&options.CAFile, "s3-ca-file", "", "`file` with the S3 server's CA (default: $AWS_CA_BUNDLE, then the system's)")
	flags.StringVar(&options.CredentialsFile, "s3-credentials-file", "",
		"AWS credentials `file` (default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, then ~/.aws/credentials)")
	flags.BoolVar(&options.InstanceCredentials, "s3-instance-credentials", false, "get S3 credentials from the instance metadata service")
	return options
}

func backupCreateCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "create FILE|DIRECTORY|s3://BUCKET/PREFIX", Short: "Write a backup of the running cluster", Long: backupCreateHelp,
		Args: cli.ExactlyOne("a place for the backup"),
	}
	keySource := addKeyFlag(c)
	s3 := addS3Flags(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if args[0] == "-" {
			return cli.Usagef("a backup cannot go to standard output: name a file, a directory or s3://BUCKET/PREFIX")
		}
		var key *apiv1.BackupKey
		if keySource.isGiven() {
			recoveryKey, err := readRecoveryKey(a, keySource)
			if err != nil {
				return err
			}
			key = recoveryKey.BackupKey()
		}
		target, err := store.OpenTarget(c.Context(), args[0], *s3)
		if err != nil {
			return err
		}
		return a.WithClient(c.Context(), func(api *client.Client) error { return createBackup(c.Context(), a, api, target, key) })
	}
	return c
}

func createBackup(ctx context.Context, a *cli.App, c *client.Client, target store.Target, key *apiv1.BackupKey) error {
	content, err := c.StreamBackup(ctx, key)
	if err != nil {
		return err
	}
	defer content.Close()
	archive, err := target.Save(ctx, content)
	if err != nil {
		return err
	}
	recordBackup(ctx, a, c, archive)
	if !archive.Header.HasCAKey {
		fmt.Fprintf(a.ErrOut, "muster: warning: controller %s does not have the CA's key, so the backup lacks it; keep a copy of that key\n",
			archive.Header.Controller)
	}
	if a.JSON {
		return a.PrintValue(describeArchive(archive))
	}
	history := ""
	if archive.Header.HasHistory {
		history = ", and the history of older ones"
	}
	fmt.Fprintf(a.Out, "Wrote %s (%s): revision %s, %d jobs%s.\n", archive.Location, humanize.IBytes(uint64(archive.Size)),
		archive.Header.Revision(), archive.Header.Counts.Jobs, history)
	return nil
}

// recordBackup tells the cluster of its newest backup. The backup is good even if that fails.
func recordBackup(ctx context.Context, a *cli.App, c *client.Client, archive store.Archive) {
	host := c.NodeName()
	if host == "" {
		host, _ = os.Hostname() // only shown to people
	}
	_, err := c.Backups().ChangeBackups(ctx, &apiv1.ChangeBackupsRequest{
		RequestId: client.NewRequestID(),
		Change:    &apiv1.ChangeBackupsRequest_Stored{Stored: archive.Record(host)},
	})
	if err != nil {
		fmt.Fprintln(a.ErrOut, "muster: warning: the backup was written, but the cluster has not recorded it:", errdetail.Sentence(err))
	}
	status, err := c.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
	if err == nil && status.Recipient != "" && status.Recipient != archive.Header.Recipient {
		fmt.Fprintln(a.ErrOut, "muster: warning: the backup is encrypted with the given key, which is not the cluster's recovery key")
	}
}

const backupVerifyHelp = `Check a backup, or the newest backup in a directory or under an S3 prefix. This needs no running cluster.

Without the recovery key, the checksums are verified. With it, the backup is also authenticated and decrypted, and its state
is loaded and compared with its digest, as a restore does; that takes as much memory as a controller. If the backup's cluster
answers, the check also fails for a backup whose CA has been replaced.`

func backupVerifyCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "verify FILE|DIRECTORY|s3://BUCKET/PREFIX", Short: "Check that a backup is intact and can be restored", Long: backupVerifyHelp,
		Args: cli.ExactlyOne("a backup"),
	}
	keySource := addKeyFlag(c)
	s3 := addS3Flags(c)
	clusterID := c.Flags().String("cluster-id", "", "refuse a backup of any cluster but the one with this `id`")
	c.RunE = func(c *cobra.Command, args []string) (err error) {
		var key *backup.RecoveryKey
		if keySource.isGiven() {
			if key, err = readRecoveryKey(a, keySource); err != nil {
				return err
			}
		}
		content, location, err := store.OpenBackup(c.Context(), args[0], *s3)
		if err != nil {
			return err
		}
		defer content.Close()
		stopClosing := context.AfterFunc(c.Context(), func() { content.Close() })
		defer stopClosing()
		manifest, err := verifyArchive(content, key, *clusterID)
		if err != nil {
			return fmt.Errorf("%s: %w", location, err)
		}
		result := verification{Location: location, Loaded: key != nil, Manifest: manifest, CA: compareCA(c.Context(), a, manifest.Header)}
		if err := printVerification(a, result); err != nil || result.CA != caReplaced {
			return err
		}
		return fmt.Errorf("%s: the cluster has replaced this backup's CA, so its hosts would refuse the restored controller: run `muster backup create FILE`",
			location)
	}
	return c
}

// verifyArchive checks only the checksums if the key is nil.
func verifyArchive(content io.Reader, key *backup.RecoveryKey, clusterID string) (backup.Manifest, error) {
	if key == nil {
		header, err := backup.Check(content)
		if err == nil && clusterID != "" {
			err = header.CheckCluster(clusterID)
		}
		return backup.Manifest{Header: header}, err
	}
	contents, err := backup.Load(content, key, backup.LoadOptions{ClusterID: clusterID})
	if err != nil {
		return backup.Manifest{}, err
	}
	if trusted, _ := pki.ParseCertificates(contents.CA.CertificatePEM); contents.Manifest.CAPin == "" && len(trusted) > 0 {
		contents.Manifest.CAPin = pki.PinOf(trusted[0]).String() // an older release wrote it
	}
	return contents.Manifest, nil
}

// verification is the result of `muster backup verify`.
type verification struct {
	Location string `json:"location"`
	// Loaded is set if the state was authenticated, decrypted and loaded.
	Loaded bool      `json:"loaded"`
	CA     caVerdict `json:"ca"`
	backup.Manifest
}

func printVerification(a *cli.App, v verification) error {
	if a.JSON {
		return a.PrintValue(v)
	}
	f := &cli.Fields{}
	f.Add("Backup", "%s", v.Location)
	f.Add("Cluster", "%s (id %s)", v.ClusterName, v.ClusterID)
	f.Add("Written", "%s by controller %s, release %s", describe.DateTime(v.Time), v.Controller, v.Release)
	f.Add("State", "revision %s, feature level %d, digest %s", v.Revision(), v.Level, v.Digest)
	f.Add("Records", "%d jobs (%d active), %d nodes, %d accounts, %d reservations, %d checkpoints",
		v.Counts.Jobs, v.Counts.ActiveJobs, v.Counts.Nodes, v.Counts.Accounts, v.Counts.Reservations, v.Counts.Checkpoints)
	if v.HasHistory {
		f.Add("History", "included: archived jobs and audit records, besides those above")
	}
	for _, member := range v.Members {
		f.Add("Controller", "%s at %s", member.Name, member.APIAddress)
	}
	if v.CAPin != "" {
		f.Add("CA", "%.12s (%s)", v.CAPin, v.CA)
	}
	if v.HasCAKey {
		f.Add("CA key", "included")
	} else {
		f.Add("CA key", "not included")
	}
	f.Add("Key", "%s", v.Recipient)
	switch {
	case v.CA == caReplaced:
		f.Add("Result", "intact, but outdated")
	case v.Loaded:
		f.Add("Result", "OK: authentic, and the state loads and matches its digest")
	default:
		f.Add("Result", "checksums OK; give the recovery key with --key-file to authenticate and load the state")
	}
	if v.CA == caNotCompared {
		f.Add("Warning", "its cluster did not answer. If the CA was rotated after this backup, the hosts would refuse the restored controller")
	}
	f.Write(a.Out)
	return nil
}
